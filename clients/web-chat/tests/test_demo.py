"""The first screen of `make run`. This also takes the picture of the README:

    CARILLON_SAVE_PICTURE=1 clients/web-chat/test.sh test_demo.py

The picture has the fonts of the machine, so it needs one with emoji.
"""

import json
import os
import subprocess

import pytest

from examples import PORT_RANGE, save_picture
from page import labelled
from servers import GENERATED, IS_PAGE_FROM_FILES, consecutive_ports, serve


@pytest.fixture
def node(tmp_path):
    command = [f"{os.environ['CARILLON_BIN_DIR']}/carillon", "dev", "--demo", "--output=json"]
    command += [f"--data={tmp_path}/data", f"--port-base={consecutive_ports(PORT_RANGE)[0]}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as dev:
        try:
            ready, _ = (json.loads(dev.stdout.readline()) for _ in range(2))
            yield ready["nodes"][0]
        finally:
            dev.terminate()
            dev.communicate()


@pytest.fixture
def url(node):
    address = node["web_address"]
    if IS_PAGE_FROM_FILES:
        # The page finds the nodes on the ports beside its own.
        with serve(GENERATED, int(address.split(":")[-1]) - 1) as url:
            yield url
    else:
        yield f"http://{address}/"


def test_demo_opens_on_the_picture_of_the_readme_and_has_a_console(node, url, visit):
    console = visit(f"http://{node['console_address']}/")
    console.wait_for("document.body.innerText.includes('Development mode')", True)
    page = visit(f"{url}?as=alice")
    page.resize(1000, 740, scale=1.25)
    page.wait_for("document.querySelector('.carillon-picture img')?.naturalWidth", 640)
    page.sees(f"[data-own=true]:has(.carillon-reply) {labelled('Read by 3')}")
    page.sees(".carillon-message", "😍")
    page.wait_for("document.title", "(3) alice · Carillon")
    page.wait_for("['Release team', 'Dave Kim'].every(name => document.body.innerText.includes(name))", True)
    save_picture(page, "chat")
