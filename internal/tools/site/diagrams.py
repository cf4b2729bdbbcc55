"""MkDocs hooks that draw the Mermaid diagrams as SVG when the site is built.

GitHub draws Mermaid itself. Debian has no package of it, and the site loads no scripts from other
hosts, so PlantUML draws the diagrams here. Its language is almost the same. A line that this file
cannot translate, or that PlantUML refuses, fails the build.
"""

import html
import re
import subprocess

from mkdocs.exceptions import PluginError

# site.css replaces these colors with those of the reader's theme.
STYLE = """
skinparam monochrome true
skinparam shadowing false
skinparam backgroundColor transparent
skinparam defaultFontName Liberation Sans
skinparam defaultFontSize 14
skinparam maxMessageSize 300
skinparam nodesep 35
skinparam ranksep 30
"""

# Patterns for a line of Mermaid, and their replacements.
SEQUENCE_RULES = {
    r"sequenceDiagram": "hide footbox",
    r"participant (\w+) as (.+)": r'participant "\2" as \1',
    r"(\w+)(--?>)>(\w+): (.+)": r"\1 \2 \3: \4",
    r"Note over .+|alt .+|else .+|end": r"\g<0>",
}
GRAPH_RULES = {
    r"stateDiagram-v2|flowchart (TD|LR)": "hide empty description",
    r"direction LR": "",  # from left to right, the diagrams would be wider than the page
    r"(\w+): (.+)": r'state "\2" as \1',
    r'(\w+)[\[{]"([^"]+)"[\]}]': r'state "\2" as \1',
    r"(\w+|\[\*\]) --> \w+(: .+)?": r"\g<0>",
    r"(\w+) -- ([\w ]+) --> (\w+)": r"\1 --> \3: \2",
    r"(\w+) -\. ([\w ]+) \.-> (\w+)": r"\1 -[dashed]-> \3: \2",
}

DIAGRAM = re.compile(r'<pre class="diagram">(.*?)</pre>', re.DOTALL)  # from hooks.py


def translate(mermaid):
    rules = SEQUENCE_RULES if mermaid.startswith("sequenceDiagram") else GRAPH_RULES
    lines = [translate_line(line.strip(), rules) for line in mermaid.splitlines() if line]
    return "\n".join(["@startuml", STYLE, *lines, "@enduml\n"])


def translate_line(line, rules):
    for pattern, replacement in rules.items():
        match = re.fullmatch(pattern, line)
        if match:
            return match.expand(replacement).replace("<br>", r"\n")
    raise PluginError(f"cannot draw {line!r}: write one node or arrow per line, or add a rule to diagrams.py")


def draw(sources):
    """Returns the SVG of each Mermaid text. One process draws them all, because Java starts slowly."""
    command = ["plantuml", "-pipe", "-tsvg", "-nometadata", "-charset", "UTF-8"]
    result = subprocess.run(command, input="".join(map(translate, sources)), capture_output=True, encoding="utf-8")
    pictures = re.findall(r"<svg.*?</svg>", result.stdout, re.DOTALL)
    # PlantUML reports a failure of Graphviz only in the picture, which then has no arrowhead.
    drawn = [picture for picture in pictures if "<polygon" in picture]
    if result.returncode != 0 or len(drawn) != len(sources):
        raise PluginError(f"plantuml, which needs graphviz, drew {len(drawn)} of {len(sources)} diagrams: {result.stderr}")
    return dict(zip(sources, drawn))


def on_env(env, config, files):
    pages = [file.page for file in files.documentation_pages()]
    pictures = draw([html.unescape(source) for page in pages for source in DIAGRAM.findall(page.content)])

    def figure(match):
        picture = pictures[html.unescape(match[1])]
        return f'<div class="diagram">{picture}</div>'

    for page in pages:
        page.content = DIAGRAM.sub(figure, page.content)
    return env
