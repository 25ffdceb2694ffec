import httpx2
from fastmcp import FastMCP

CALLS = ["ListConversations", "ListMessages", "SendMessage"]


def create_server(openapi: dict, url: str, api_key: str, user: str) -> FastMCP:
    # Without the parameters, the model cannot choose the header that names the user.
    paths = [f"/carillon.v1.Chat/{call}" for call in CALLS]
    tools = {path: {"post": openapi["paths"][path]["post"] | {"parameters": []}} for path in paths}
    headers = {"authorization": f"Bearer {api_key}", "carillon-user": user}
    client = httpx2.AsyncClient(base_url=url, headers=headers)
    return FastMCP.from_openapi(openapi | {"paths": tools}, client)
