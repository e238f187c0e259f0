# The documentation site. `make docs` builds it; see docs/development.md.
site_name: Liana
site_description: A database for likes, favorites, follows and counters
docs_dir: static
site_dir: ../../bin/docs
hooks: [hooks.py]
extra_css: [site.css]
extra_javascript: [site.js]

extra:
  # hooks.py adds these files of the repository to the site.
  sources:
    - README*.md
    - cache/DESIGN.md
    - deploy/README.md
    - deploy/monitoring/*
    - docs/*.*
    - docs/*/*.md
    - docs/images/*
    - docs/results/*
    - kv/shard/DESIGN.md
    - clients/README.md
    - clients/*/README.md
    - cmd/lianabench/README.md
    - tests/README.md
    - tests/e2e/README.md
  # Links to other files lead here. With the standard repo_url, each page would call GitHub's API.
  source_url: https://github.com/lianadb/liana/blob/main/

strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false
  icon:
    logo: material/leaf
  palette: {primary: custom, accent: custom}
  features: [content.code.copy, navigation.footer, navigation.sections, navigation.tabs, toc.follow]

plugins:
  - search:
      # jieba separates Chinese words with zero-width spaces.
      separator: '[\s\u200b\-,:;!=\[\]()"`/，。、：；？（）“”]+|\.(?!\d)'

markdown_extensions:
  - attr_list
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
  - sane_lists
  - toc:
      permalink: true
      # Headings get the same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

nav:
  - Get started:
      - Overview: README.md
      - docs/quickstart.md
      - A like service in Java: docs/spring.md
      - docs/migration.md
      - docs/production.md
      - docs/limits.md
      - docs/benchmarks.md
      - All guides: docs/README.md
  - Develop:
      - docs/concepts.md
      - docs/clients.md
      - docs/data-model.md
      - docs/api.md
      - docs/recipes.md
      - docs/resp.md
      - docs/changes.md
      - docs/import.md
      - Clients:
          - Java: clients/java/README.md
          - Go: clients/go/README.md
          - Python: clients/python/README.md
          - TypeScript: clients/typescript/README.md
  - Operate:
      - docs/security.md
      - deploy/README.md
      - docs/scale.md
      - docs/regions.md
      - docs/backup.md
      - docs/troubleshooting.md
      - docs/recovery.md
  - Reference:
      - docs/reference/api.md
      - docs/reference/errors.md
      - docs/reference/liana.md
      - docs/reference/lianad.md
      - docs/reference/settings.md
      - docs/reference/health.md
      - docs/reference/metrics.md
      - docs/CHANGELOG.md
  - Contribute:
      - docs/architecture.md
      - docs/development.md
      - tests/README.md
      - tests/e2e/README.md
      - cmd/lianabench/README.md
      - Shards and Raft: kv/shard/DESIGN.md
      - cache/DESIGN.md
      - Client conventions: clients/README.md
  - 中文:
      - 简介: README.zh-CN.md
      - docs/concepts.zh-CN.md
      - docs/spring.zh-CN.md
      - docs/production.zh-CN.md
