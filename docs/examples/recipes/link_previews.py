from carillon_backend import accept_message, replace_content, v1


def review(request: v1.ReviewRequest, titles: dict[str, str]) -> bytes:
    """Returns the response of the review webhook. `titles` has your own pages, by URL."""
    content = request.content
    url = next((word for word in content.text.split() if word in titles), None)
    if url is None or content.attachments:
        return accept_message()
    content.attachments.add(link={"url": url, "title": titles[url]}, fallback=url)
    return replace_content(content)
