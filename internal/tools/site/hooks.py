"""MkDocs hooks that build the documentation site from Markdown that is written for GitHub.

The sidebar follows docs/README.md. Its headings are the sections, and the links in its lists and
tables are the pages. An index page, such as design/README.md or commands.md, also brings in the
other pages of its directory that it links to.

Pages are rendered by markdown-it, because MkDocs' own parser disagrees with GitHub about nested
lists and about code blocks in lists.

A broken link, a broken anchor and a page that is not in the sidebar are warnings, which fail
"mkdocs build --strict".
"""

import functools
import html
import json
import logging
import re
from collections import Counter
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pygments
from markdown_it import MarkdownIt
from mkdocs.structure.files import File
from mkdocs.structure.toc import get_toc
from pygments.formatters import HtmlFormatter
from pygments.lexers import TextLexer, get_lexer_by_name
from pygments.util import ClassNotFound

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
DOCS = ROOT / "docs"
HOME = DOCS / "README.md"

# The pages of this section of the sidebar rank lower in search results.
CONTRIBUTOR_SECTION = "For contributors"
CONTRIBUTOR_BOOST = 0.1

log = logging.getLogger("mkdocs.hooks")


# Parsing


@functools.cache
def parse(path):
    """Returns the tokens of a Markdown file. Its headings have the IDs that GitHub gives them."""
    tokens = markdown.parse(path.read_text(encoding="utf-8"))
    occurrences = Counter()
    for heading, title in headings(tokens):
        anchor = re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-")
        earlier = occurrences[anchor]
        occurrences[anchor] += 1
        heading.attrSet("id", f"{anchor}-{earlier}" if earlier else anchor)
    return tokens


def headings(tokens):
    """Yields the opening token and the text of each heading."""
    for token, following in zip(tokens, tokens[1:]):
        if token.type == "heading_open":
            yield token, plain_text(following.children)


def links(inline):
    """Yields the text and the URL of each link in a paragraph or table cell."""
    for i, token in enumerate(inline.children):
        if token.type == "link_open":
            start = i
        elif token.type == "link_close":
            yield plain_text(inline.children[start:i]), inline.children[start].attrGet("href")


def plain_text(tokens):
    return "".join(" " if token.type == "softbreak" else token.content for token in tokens)


def link_target(source, url):
    """Returns the file that a link in the file source points to, or None for an absolute URL."""
    parts = urlsplit(url)
    if parts.scheme or parts.netloc:
        return None
    if not parts.path:
        return source
    return (source.parent / unquote(parts.path)).resolve()


def is_page(path):
    return path is not None and path.suffix == ".md" and path.is_relative_to(DOCS) and path.exists()


def page_name(path):
    return path.relative_to(DOCS).as_posix()


def repository_url(path, config):
    view = "tree" if path.is_dir() else "blob"
    return f"{config.extra['repository']}/{view}/{config.extra['revision']}/{path.relative_to(ROOT)}"


# The sidebar


def on_config(config):
    parse.cache_clear()  # "mkdocs serve" builds many times
    config["nav"] = sidebar(config)
    return config


def sidebar(config):
    """Returns the navigation in the format of mkdocs.yml."""
    entries = list(home_entries())
    listed = {target for _, _, target in entries}
    nav = [{"Overview": page_name(HOME)}]
    for sections, title, target in entries:
        items = nav
        for section in sections:
            if not items or section not in items[-1]:
                items.append({section: []})
            items = items[-1][section]

        if not is_page(target):
            items.append({title: repository_url(target, config)})
            continue
        subpages = [page_name(page) for page in indexed_pages(target) if page not in listed]
        if subpages:
            items.append({title: [page_name(target), *subpages]})
        else:
            items.append({title: page_name(target)})
    return nav


def home_entries():
    """Yields the enclosing headings, the title and the file of each link in HOME's lists and tables."""
    tokens = parse(HOME)
    seen = set()
    sections = []
    number = ""
    for previous, token in zip(tokens, tokens[1:]):
        if token.type == "list_item_open" and token.info:
            number = token.info + ". "
        elif token.type == "list_item_close":
            number = ""
        elif previous.type == "heading_open" and previous.tag != "h1":
            depth = int(previous.tag[1]) - 2
            sections = [*sections[:depth], plain_text(token.children)]
        elif token.type == "inline" and previous.level > 0:
            for title, url in links(token):
                target = link_target(HOME, url)
                if target is not None and target not in seen:
                    seen.add(target)
                    yield sections, number + title, target


def indexed_pages(index):
    """Returns the pages in DIR that DIR/README.md or DIR.md links to, in the order of the links."""
    directory = index.parent if index.name == "README.md" else index.with_suffix("")
    pages = []
    for token in parse(index):
        if token.type != "inline":
            continue
        for _, url in links(token):
            target = link_target(index, url)
            if is_page(target) and target.parent == directory and target not in [index, *pages]:
                pages.append(target)
    return pages


def on_files(files, config):
    for asset in [HERE / "site.css", ROOT / "httpapi/web/files/icon.svg"]:
        files.append(File(asset.name, str(asset.parent), config.site_dir, config.use_directory_urls))
    return files


def on_nav(nav, config, files):
    in_sidebar = {page.file.src_uri for page in nav.pages}
    for file in files.documentation_pages():
        if file.src_uri not in in_sidebar:
            log.warning("docs/%s is not in the sidebar: list it in docs/README.md", file.src_uri)
    return nav


# Rendering


def on_page_markdown(text, page, config, files):
    return ""  # on_page_content renders the page, so MkDocs need not


def on_page_content(content, page, config, files):
    source = DOCS / page.file.src_uri
    tokens = parse(source)
    for block in tokens:
        for token in block.children or []:
            attribute = {"link_open": "href", "image": "src"}.get(token.type)
            if attribute:
                token.attrSet(attribute, site_url(token.attrGet(attribute), page, config, files))
    page.toc = table_of_contents(tokens)
    return markdown.renderer.render(tokens, markdown.options, {})


def site_url(url, page, config, files):
    """Checks a link, and returns its URL on the site or, if it leaves docs/, in the repository."""
    target = link_target(DOCS / page.file.src_uri, url)
    if target is None:
        return url
    if not target.exists() or not target.is_relative_to(ROOT):
        log.warning("docs/%s links to %s, which does not exist", page.file.src_uri, url)
        return url

    anchor = urlsplit(url).fragment
    if anchor and target.suffix == ".md":
        anchors = [heading.attrGet("id") for heading, _ in headings(parse(target))]
        if unquote(anchor) not in anchors:
            log.warning("docs/%s links to %s, but there is no such heading", page.file.src_uri, url)

    suffix = f"#{anchor}" if anchor else ""
    if url.startswith("#"):
        return suffix
    if target.is_file() and target.is_relative_to(DOCS):
        return files.get_file_from_path(page_name(target)).url_relative_to(page.file) + suffix
    return repository_url(target, config) + suffix


def table_of_contents(tokens):
    root = {"level": 0, "children": []}
    ancestors = [root]
    for heading, title in headings(tokens):
        entry = {
            "level": int(heading.tag[1]),
            "id": heading.attrGet("id"),
            "name": html.escape(title, quote=False),
            "children": [],
        }
        while ancestors[-1]["level"] >= entry["level"]:
            ancestors.pop()
        ancestors[-1]["children"].append(entry)
        ancestors.append(entry)
    return get_toc(root["children"])


def render_heading_close(renderer, tokens, index, options, env):
    heading = tokens[index - 2]
    permalink = f'<a class="headerlink" href="#{heading.attrGet("id")}" title="Link to this section"></a>'
    return f"{permalink}</{heading.tag}>\n"


def render_fence(renderer, tokens, index, options, env):
    language = tokens[index].info.strip()
    if language == "mermaid":
        return f'<pre class="diagram">{html.escape(tokens[index].content)}</pre>\n'  # for diagrams.py
    try:
        lexer = get_lexer_by_name(language)
    except ClassNotFound:
        lexer = TextLexer()  # as on GitHub
    return pygments.highlight(tokens[index].content, lexer, HtmlFormatter(wrapcode=True))


markdown = MarkdownIt("commonmark").enable(["table", "strikethrough"])
markdown.add_render_rule("heading_close", render_heading_close)
markdown.add_render_rule("fence", render_fence)


# Search

# The pages of the current build, by URL.
pages_by_url = {}


def on_page_context(context, page, config, nav):
    pages_by_url[page.url] = page
    return context


def on_post_build(config):
    """Weights the entries of the search index, and makes the search worker use the weights."""
    site = Path(config.site_dir)
    index_file = site / "search/search_index.json"
    index = json.loads(index_file.read_text(encoding="utf-8"))
    for entry in index["docs"]:
        url, _, anchor = entry["location"].partition("#")
        page = pages_by_url[url]
        if any(section.title == CONTRIBUTOR_SECTION for section in page.ancestors):
            entry["boost"] = CONTRIBUTOR_BOOST
        if not anchor:
            entry["title"] = page.toc.items[0].title  # says more than the title in the sidebar
    if not any("boost" in entry for entry in index["docs"]):
        log.warning('docs/README.md has no section "%s": update CONTRIBUTOR_SECTION', CONTRIBUTOR_SECTION)
    index_file.write_text(json.dumps(index), encoding="utf-8")

    (worker,) = site.glob("assets/javascripts/workers/search.*.min.js")
    with worker.open("a", encoding="utf-8") as file:
        file.write("\n" + (HERE / "search.js").read_text(encoding="utf-8"))
