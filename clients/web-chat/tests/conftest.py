from collections.abc import Callable, Iterator

import pytest

from browser import PROGRAM, Window, chromium
from page import Page
from servers import Site, User


@pytest.fixture(scope="session")
def site(tmp_path_factory) -> Iterator[Site]:
    attributes = '[search.attributes]\nprice = "number"\n'
    with Site(1, tmp_path_factory.mktemp("media"), attributes).running() as running:
        yield running


@pytest.fixture(scope="session")
def open_window(tmp_path_factory) -> Iterator[Callable[[str], Window]]:
    assert PROGRAM, "Chromium is not installed: run scripts/build/install-tools.sh test"
    with chromium(tmp_path_factory.mktemp("profile")) as open_one:
        yield open_one


@pytest.fixture
def visit(open_window, tmp_path) -> Iterator[Callable[[str], Page]]:
    """Opens a URL in a new window. At the end, no page may have had an uncaught error."""
    pages = []

    def open_page(url: str) -> Page:
        pages.append(Page(open_window("data:,")))
        pages[-1].load(url)
        return pages[-1]

    yield open_page
    errors = []
    for number, page in enumerate(pages):
        page.save_screenshot(tmp_path / f"page-{number}.png")
        errors += page.run("window.errors ?? []")
        page.command("Page.close")
    # Browsers report this when they postpone a measurement to the next frame.
    assert [error for error in errors if "ResizeObserver loop" not in error] == []


@pytest.fixture
def alice(site) -> User:
    return User(site, "Alice")


@pytest.fixture
def bob(site) -> User:
    return User(site, "Bob")
