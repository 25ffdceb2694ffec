"""Builds the site from a copy of docs/ in the cache. Run it with `make docs`.

Links to source files lead to REPOSITORY_URL, or else to the Git remote `origin`.
"""

import os
import re
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import tables
import yaml
from tabs import with_tabs

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
DOCS = ROOT / "docs"
WORK = Path(os.environ["CARILLON_CACHE"]) / "docs/build"
# A link with a relative path.
LINK = re.compile(r"\[(?P<text>[^\[\]]*)\]\((?P<path>[^\s:#)]+)(?P<anchor>#[^\s)]*)?\)")
# A code block, or else a list item with its indented lines.
BLOCK = re.compile(r"^```(?s:.*?)^```|^(?P<item>(?:\d+\.|[*-]) .*\n)(?P<rest>(?:\n* .*\n)+)", re.MULTILINE)
DECISIONS_MARK = "<!-- make docs lists the decisions here. -->"


def repository_url():
    """The web address of the repository, or None for a clone of a local directory."""
    if url := os.environ.get("REPOSITORY_URL"):
        return url.rstrip("/")
    command = ["git", "remote", "get-url", "origin"]
    origin = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    # The address must not keep the remote's user and password.
    found = re.fullmatch(r"(?:https://(?:[^/]*@)?|git@)([^/:]+)[/:](.+?)(?:\.git)?/?\n", origin)
    return found and f"https://{found[1]}/{found[2]}"


def with_source_links(page, repository):
    """The text of a page, in which links to files that the site lacks lead to the repository."""

    def replace(link):
        target = (page.parent / link["path"]).resolve()
        if not target.exists() or (target.is_file() and target.is_relative_to(DOCS)):
            return link[0]
        if not repository:
            return link["text"]
        return f"[{link['text']}]({repository}/blob/HEAD/{target.relative_to(ROOT)}{link['anchor'] or ''})"

    return LINK.sub(replace, page.read_text())


def from_github_markdown(text):
    """Rewrites the three forms that GitHub and Zensical read differently."""

    def indent(block):
        if not block["item"]:
            return block[0]
        return block["item"] + textwrap.indent(textwrap.dedent(block["rest"]), "    ") + "\n"

    # The content of a list item needs four spaces.
    text = BLOCK.sub(indent, text)
    # A code block has no attributes of rustdoc, as in `rust,no_run`.
    text = re.sub(r"^(```\w+),.*", r"\1", text, flags=re.MULTILINE)
    # Code in a table has no backslash before a |.
    return re.sub(r"`[^`\n]*`(?=.*\|$)", lambda code: code[0].replace("\\|", "|"), text, flags=re.MULTILINE)


def decisions():
    """A Markdown list of all decisions, with their titles."""
    pages = sorted(DOCS.glob("internals/decisions/0*.md"))
    return "\n".join(f"- [{page.read_text().splitlines()[0].removeprefix('# ')}]({page.name})" for page in pages)


def expand(navigation, listed):
    """The navigation with the pages of each pattern. Adds these pages to `listed`."""
    entries = []
    for entry in navigation:
        if isinstance(entry, dict):
            entries.append({title: expand(section, listed) for title, section in entry.items()})
            continue
        pages = sorted(DOCS.glob(entry))
        if not pages:
            sys.exit(f"error: docs/{entry} does not exist\n  do:  correct `nav` in scripts/docs/site.yml")
        listed.update(pages)
        entries += [str(page.relative_to(DOCS)) for page in pages]
    return entries


def main():
    tables.check_sources()
    config = yaml.safe_load((HERE / "site.yml").read_text())
    pages = set()
    config["nav"] = expand(config["nav"], pages)
    if missing := sorted(str(page.relative_to(ROOT)) for page in set(DOCS.rglob("*.md")) - pages):
        sys.exit(f"error: the navigation lacks {', '.join(missing)}\n  do:  extend `nav` in scripts/docs/site.yml")

    repository = repository_url()
    shutil.rmtree(WORK, ignore_errors=True)
    # Copy no file that Git ignores: the example of authentication writes private keys below docs/.
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(command, cwd=DOCS, text=True).split("\0"):
        source, copy = DOCS / name, WORK / "docs" / name
        copy.parent.mkdir(parents=True, exist_ok=True)
        if source in pages:
            text = with_tabs(from_github_markdown(with_source_links(source, repository)))
            copy.write_text(text.replace(DECISIONS_MARK, decisions()))
        elif source.is_file():
            shutil.copy(source, copy)
    (WORK / "mkdocs.yml").write_text(yaml.safe_dump(config))
    if subprocess.run([sys.executable, "-m", "zensical", "build", "--strict"], cwd=WORK, check=False).returncode:
        sys.exit("error: Zensical cannot build the site\n  do:  correct the pages above, in docs/ of the clone")
    tables.check_site(WORK / "site")

    if not repository:
        print("Links to source files are plain text. To keep them: make docs REPOSITORY_URL=https://HOST/OWNER/NAME")
    print("To read the site, run this and open http://127.0.0.1:8000/")
    print(f"  python3 -m http.server --bind 127.0.0.1 --directory {WORK / 'site'}")


if __name__ == "__main__":
    main()
