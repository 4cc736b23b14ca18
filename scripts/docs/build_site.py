"""Builds the documentation site with Zensical. Run it by scripts/build-docs.

The pages are written for a Git host, so Zensical gets adapted copies. Each language is a site of its own, with the same
paths, because the search splits Chinese words only on a Chinese site. English pages fill its gaps.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from scripts.docs.tables import label_tables
from scripts.lib import api_docs
from tests.support.pages import ROOT, anchor_of, anchors_of, chinese_of, english_of

DOCS = ROOT / "docs"
INDEX = DOCS / "README.md"
HOME = DOCS / "index.md"
HERE = Path(__file__).parent
GENERATOR = HERE / ".venv/bin/zensical"
REFERENCE = "api-reference.html"
IMAGES = {".png", ".jpg", ".svg"}
UNTRANSLATED = '!!! note "本页暂无中文版，以下是英文原文。"'
NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n\n"
HOME_SETTINGS = "---\ntitle: Wukong\nhide: [toc, path, footer]\n---\n\n"

_BLOCK = re.compile(r"(^```.*?^```$)", re.MULTILINE | re.DOTALL)
_CODE_OR_LINK = re.compile(r"`[^`\n]*`|\]\((?!\w+:)([^)\s#]+)(#[^)\s]*)?\)")
_PATH_IN_PARENTHESES = re.compile(r"(?<=[(（])(?:docs|examples)/[\w/-]+\.md(?=[)）])")
_HEADING = re.compile(r'^((?:<a id="[^"]+"></a>\n+)*)(#{1,6}) +(.*)$', re.MULTILINE)
_BREADCRUMB = re.compile(r"^(\[(Documentation|文档)\]\(.*\) > |\[?English\b.* · ).*\n", re.MULTILINE)
_WARNING = re.compile(r"^> \[!WARNING\]\n((?:>.*\n)+)", re.MULTILINE)
_FOREIGN_RESOURCE = re.compile(r'<(?:script|img|link rel="(?:stylesheet|preconnect)")[^>]*"(?:https?:)?//[^>]*>')
_CHINESE_LINE_BREAK = re.compile(r"(?<=[\u3000-\u9fff\uff00-\uffef])\n *(?=[\u3000-\u9fff\uff00-\uffef])")


class Language(NamedTuple):
    code: str
    name: str
    folder: str
    """Of its pages in the site."""
    home_link: str
    reference_heading: str
    reference_link: str
    warning_title: str


ENGLISH = Language("en", "English", "", "Overview", "All routes", "Open the API reference", "Warning")
CHINESE = Language("zh", "中文", "zh/", "概览", "全部接口", "打开 API 参考", "警告")


def is_copied(file: Path) -> bool:
    """Whether the site serves a file unchanged, instead of showing it as a page."""
    return file.suffix in IMAGES or file == DOCS / "openapi.json"


def site_path(file: Path) -> Path:
    """Return where a file of the repository is among the site's sources. A translation has its original's path."""
    file = english_of(file) if file.suffix == ".md" else file
    if file.is_relative_to(DOCS):
        path = file.relative_to(DOCS)
    else:
        # The generator skips hidden folders such as .github.
        path = Path("repository", *(part.lstrip(".") for part in file.relative_to(ROOT).parts))
    if path.name == "README.md":
        return path.with_name("index.md")
    return path if path.suffix == ".md" or is_copied(file) else path.with_name(f"{path.name}.md")


def link_target(page: Path, link: str) -> Path:
    """Return the file that a link names. A folder stands for its README, and the home page for the index."""
    target = (page.parent / link).resolve()
    target = target / "README.md" if target.is_dir() else target
    if not target.is_file() or not target.is_relative_to(ROOT):
        sys.exit(f"{page.relative_to(ROOT)}: {link} is neither a file of the repository nor a folder with a README.md")
    return HOME if english_of(target) == INDEX else target


def heading_anchors(page: str) -> list[list[str]]:
    """Return each heading's anchors: first its own, then the earlier ones that stand above it."""
    headings = _HEADING.findall(_BLOCK.sub("", page))
    return [[anchor_of(text), *re.findall(r'id="([^"]+)"', earlier)] for earlier, _, text in headings]


def source_page(file: Path) -> str:
    """Show a source file as a page, so that links to it need no address of the repository."""
    language = {".conf": "nginx", ".service": "ini", ".timer": "ini", ".cfg": "text"}.get(file.suffix, file.suffix[1:])
    return f"{NOT_SEARCHED}# `{file.relative_to(ROOT)}`\n\n``````{language}\n{file.read_text()}``````\n"


def home_page(text: str) -> str:
    """Wrap the introduction, the picture and each section, which site.css arranges in a grid."""
    # The commands' output is there for the tests, and would push the client off the screen.
    text = re.sub(r"^```text$.*?^```$", "", text, flags=re.MULTILINE | re.DOTALL)
    parts = re.split(r"^(?=!\[|## )", text, flags=re.MULTILINE)
    sections = "".join(f"<section markdown>\n\n{part}\n</section>\n" for part in parts)
    return f'{HOME_SETTINGS}<div class="home" markdown>\n{sections}</div>\n'


def convert_warnings(prose: str, language: Language) -> str:
    """Turn GitHub's warnings into the generator's."""

    def convert(warning: re.Match[str]) -> str:
        body = re.sub(r"^> ?", "    ", warning[1], flags=re.MULTILINE)
        return f'!!! warning "{language.warning_title}"\n\n{body}'

    return _WARNING.sub(convert, prose)


def route_list(language: Language) -> str:
    """List the routes on the page about the API, so that the search finds them."""
    document = api_docs.the_document()
    lines = [f"\n## {language.reference_heading}\n", f"[{language.reference_link}]({REFERENCE}){{ .md-button }}"]
    for tag in document["tags"]:
        rows = [
            f"- [`{verb.upper()} {path}`]({REFERENCE}#{verb}{path}): {route['summary']}"
            for path, routes in document["paths"].items()
            for verb, route in routes.items()
            if route["tags"][0] == tag["name"]
        ]
        if rows:
            lines += [f"\n### {tag['name']}\n", *rows]
    return "\n".join(lines) + "\n"


class SiteSources:
    """Writes one language's input for the generator: the pages of the menu, and every file that they link to."""

    def __init__(self, language: Language, folder: Path) -> None:
        self._language = language
        self._folder = folder
        self._waiting = [HOME]

    def write(self, other: Language) -> None:
        shutil.copytree(HERE / "theme", self._folder / "theme")
        pages = self._folder / "docs"
        menu = self._navigation()
        while self._waiting:
            file = self._translation(self._waiting.pop())
            copy = pages / site_path(file)
            if copy.exists():
                continue
            copy.parent.mkdir(parents=True, exist_ok=True)
            if is_copied(file):
                shutil.copy(file, copy)
            else:
                copy.write_text(self._page(file) if file.suffix == ".md" else source_page(file))
        shutil.copy(HERE / "site.css", pages)
        shutil.copy(ROOT / "wukong/static/console/icon.svg", pages)
        (pages / REFERENCE).write_text(api_docs.html_page())

        settings = json.loads((HERE / "settings.json").read_text())
        settings["theme"]["language"] = self._language.code
        # Only the page for unknown addresses needs this, because its links cannot be relative.
        if url := os.environ.get("SITE_URL"):
            settings["site_url"] = f"{url.rstrip('/')}/{self._language.folder}"
        settings["nav"] = menu
        link = {"code": other.code, "name": other.name, "root": other.folder or "../"}
        # The header shows the switch if `alternate` is set. A list would make each page request a sitemap.
        settings["extra"] = {"alternate": True, "other_language": link}
        (self._folder / "mkdocs.yml").write_text(json.dumps(settings, ensure_ascii=False))

    def _translation(self, file: Path) -> Path:
        if file.suffix != ".md":
            return file
        english = english_of(file)
        return chinese_of(english) if self._language is CHINESE and chinese_of(english).exists() else english

    def _navigation(self) -> list[object]:
        """Return the menu, which has the sections and links of the index, and queue its pages."""
        index = self._translation(INDEX)
        _, *sections = index.read_text().split("\n## ")
        menu: list[object] = [{self._language.home_link: site_path(HOME).as_posix()}]
        for section in sections:
            links = re.findall(r"^- \[(.+?)\]\((.+?)\)", section, re.MULTILINE)
            targets = {title: link_target(index, link) for title, link in links}
            self._waiting += targets.values()
            items = [{title: site_path(target).as_posix()} for title, target in targets.items()]
            menu.append({section.splitlines()[0]: items})
        return menu

    def _page(self, file: Path) -> str:
        text = _BREADCRUMB.sub("", file.read_text(), count=1)
        # Untranslated pages link to English anchors, so a translation has those too.
        english_anchors = iter(heading_anchors(english_of(file).read_text()))
        own_anchors = anchors_of(text)

        def adapt_heading(match: re.Match[str]) -> str:
            added = "".join(f'<a id="{each}"></a>\n\n' for each in next(english_anchors) if each not in own_anchors)
            return f"{added}{match[0]} {{ #{anchor_of(match[3])} }}"

        def adapt_link(match: re.Match[str]) -> str:
            if not match[1]:
                return match[0]
            target = link_target(file, match[1])
            self._waiting.append(target)
            return f"]({os.path.relpath(site_path(target), site_path(file).parent)}{match[2] or ''})"

        def adapt_prose(prose: str) -> str:
            if file.parent == ROOT / "sdk/js":
                # The package's README has paths instead of links, which would lead nowhere once it is installed.
                prose = _PATH_IN_PARENTHESES.sub(r"[\g<0>](../../\g<0>)", prose)
            prose = _HEADING.sub(adapt_heading, _CODE_OR_LINK.sub(adapt_link, prose))
            # The generator needs four spaces before a nested list, and browsers show a line break as a space.
            prose = re.sub(r"^ {2,3}(?=- )", "    ", prose, flags=re.MULTILINE)
            return _CHINESE_LINE_BREAK.sub("", convert_warnings(prose, self._language))

        def adapt_block(block: str) -> str:
            """Drop the words for tests, but show the name of a file that the reader saves."""
            block = re.sub(r"\A(```\w+) save (\S+)", r'\1 title="\2"', block)
            return re.sub(r"\A(```\w+) (run|serve).*", r"\1", block)

        text = "".join(
            adapt_block(part) if part.startswith("```") else adapt_prose(part) for part in _BLOCK.split(text)
        )
        if english_of(file) == HOME:
            text = home_page(text)
        if english_of(file) == DOCS / "api.md":
            text += route_list(self._language)
        if self._language is CHINESE and file == english_of(file):
            text = re.sub(r"^# .*$", rf"\g<0>\n\n{UNTRANSLATED}", text, count=1, flags=re.MULTILINE)
        return text


def build_site(output: Path) -> None:
    """Write the site into `output`/site. Exits at a broken link or anchor, or a resource of another host."""
    for name in ("site", "site-sources"):
        shutil.rmtree(output / name, ignore_errors=True)
    for language, other in ((ENGLISH, CHINESE), (CHINESE, ENGLISH)):
        folder = output / "site-sources" / language.code
        SiteSources(language, folder).write(other)
        if subprocess.run([GENERATOR, "build", "--strict"], cwd=folder, check=False).returncode != 0:
            sys.exit(
                "the site cannot be built; fix the errors above in the original pages, not in their copies in "
                f"{folder}/docs"
            )
        shutil.move(folder / "site", output / "site" / language.folder)
    for page in (output / "site").rglob("*.html"):
        if not page.is_file():
            continue
        html = page.read_text()
        if resource := _FOREIGN_RESOURCE.search(html):
            sys.exit(
                f"{page} loads a resource from another host, which readers may be unable to reach: {resource[0]}. "
                "Serve it from the site instead"
            )
        page.write_text(label_tables(html))


if __name__ == "__main__":
    build_site(ROOT / "build")
    print("to look at it: python3 -m http.server --bind 127.0.0.1 --directory build/site")
