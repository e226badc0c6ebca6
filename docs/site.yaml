# Zensical's configuration. docs/stage_site.py adds the navigation, and writes the result to build/docs.
site_name: Shoal
docs_dir: source
site_dir: site
theme:
  font: false # the default fonts come from a third party
  features: [content.code.copy, navigation.footer, search.highlight]
validation:
  invalid_links: true
  invalid_link_anchors: true
# The pages are also read in the repository, so they use no other syntax.
markdown_extensions:
  - tables
  - toc: {permalink: true}
  - pymdownx.highlight
  - pymdownx.superfences: {relaxed_headers: true} # a block can name a host after its language
