name: Tools
description: Provides what `cargo xtask` does not install itself.
runs:
  using: composite
  steps:
    - uses: actions/setup-node@v7
      with:
        node-version: 26
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    # The clone belongs to another user than the container's root, and the image has no linter.
    - run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        rustup component add clippy rustfmt
      shell: bash
