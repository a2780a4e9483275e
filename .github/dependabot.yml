# The images are left out, because their version of Rust follows `rust-version`.
version: 2
updates:
  - package-ecosystem: cargo
    directories: ["/", "/examples/kafka", "/xtask/conda"]
    schedule:
      interval: monthly
    # A higher requirement can break users, because the API has types of dependencies.
    versioning-strategy: lockfile-only
    groups:
      crates:
        patterns: ["*"]
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
