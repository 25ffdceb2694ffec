"""Shows the examples of calls in tabs, one for each language.

A page has each example once, in JSON, and tests/compatibility/test_protocol_page.py sends it to a node.
"""

import json
import re
import shlex
import textwrap

BLOCK = re.compile(r"^```jsonc\n(.*?)^```\n", re.DOTALL | re.MULTILINE)
LABEL = re.compile(r"^// (\w+)(?: (?:from|to) (\w+))?.*\n", re.MULTILINE)


def compact(request):
    return json.dumps(request, ensure_ascii=False)


def python_call(user, method, request):
    arguments = "".join(f", {name}={value!r}" for name, value in request.items())
    return f"await {user}.call({method!r}{arguments})"


# The title of each tab, the language of its code, and how it makes a call. A `Chat` is named after its user.
LANGUAGES = [
    ("TypeScript", "ts", lambda user, method, request: f'await {user}.call("{method}", {compact(request)});'),
    ("Kotlin", "kotlin", lambda user, method, request: f'{user}.call("{method}", """{compact(request)}""")'),
    ("Python", "python", python_call),
    ("Rust", "rust", lambda user, method, request: f'{user}.call_json("{method}", r##"{compact(request)}"##).await?;'),
    ("Shell", "sh", lambda user, method, request: f"carillon call --as {user} {method} {shlex.quote(compact(request))}"),
]


def calls(block):
    """The user, method and request of each call in a block. Empty if the block also shows a stream."""
    parts = LABEL.split(block)[1:]
    examples = list(zip(parts[::3], parts[1::3], parts[2::3]))
    if any(name.endswith("Frame") for name, _, _ in examples):
        return []
    requests = [example for example in examples if example[0].endswith("Request") and example[1]]
    return [(user, name.removesuffix("Request"), json.loads(text)) for name, user, text in requests]


def tab(title, language, code):
    return f'=== "{title}"\n\n' + textwrap.indent(f"```{language}\n{code}\n```\n", "    ")


def with_tabs(page):
    """The text of a page, with tabs in place of each block that has calls."""

    def replace(block):
        found = calls(block[1])
        if not found:
            return block[0]
        tabs = [tab("JSON", "jsonc", block[1].rstrip())]
        for title, language, write in LANGUAGES:
            tabs.append(tab(title, language, "\n".join(write(*call) for call in found)))
        return "\n".join(tabs)

    return BLOCK.sub(replace, page)
