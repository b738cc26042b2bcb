# The settings of Zensical. pages.py appends the navigation.
site_name: codeq
site_description: The manual of codeq, a durable task queue server
use_directory_urls: false
extra_css: [site.css]
theme:
  # With the system's fonts, a page loads nothing from another host.
  font: false
  features: [content.code.copy, content.tabs.link, navigation.footer, navigation.tabs, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, toggle: {icon: lucide/sun, name: Use the dark theme}}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, toggle: {icon: lucide/moon, name: Use the light theme}}
markdown_extensions:
  - sane_lists
  - tables
  - toc: {permalink: true}
  - pymdownx.highlight
  - pymdownx.superfences
  - pymdownx.tabbed: {alternate_style: true}
  - pymdownx.tasklist
