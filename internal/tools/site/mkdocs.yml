# The documentation site. "make site" builds it. The sidebar comes from docs/README.md: see hooks.py.
site_name: Rondo
site_description: A leaderless, Dynamo-style key-value database with an HTTP and JSON API
site_url: !ENV SITE_URL
docs_dir: ../../../docs
site_dir: ../../../bin/site
hooks:
  - hooks.py
  - diagrams.py
extra_css:
  - site.css

# Where links to files outside docs/ point. repo_url is not set, because the theme would then query
# GitHub's API from every reader's browser.
extra:
  repository: !ENV [SITE_REPOSITORY, "https://github.com/rondodb/rondo"]
  revision: !ENV [SITE_REVISION, main]

theme:
  name: material
  font: false # the default fonts are loaded from Google
  logo: icon.svg
  favicon: icon.svg
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: white
      accent: blue
      toggle: {icon: material/weather-night, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: black
      accent: blue
      toggle: {icon: material/weather-sunny, name: Switch to light mode}
