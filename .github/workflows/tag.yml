name: Tag

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    env:
      CARGO_INCREMENTAL: 0
    container:
      image: rust:1.100-bookworm
      options: --privileged --cgroupns=host --init --volume /tmp
    steps:
      - uses: actions/checkout@v7
        with:
          # The files get the time of the last commit that has changed more than documents.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/tools
      - run: cargo xtask ci --full installations arm64-api
      - uses: actions/upload-artifact@v7
        with:
          name: unsigned
          path: target/full/downloads/

  # The key is in a job of its own, and only in a step that compiles nothing.
  sign:
    needs: build
    runs-on: ubuntu-latest
    environment: release
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: unsigned
          path: target/downloads
      - run: cargo xtask help
      - run: printenv RELEASE_KEY >/dev/shm/key && cargo xtask sign /dev/shm/key
        env:
          RELEASE_KEY: ${{ secrets.RELEASE_KEY }}
      - uses: actions/upload-artifact@v7
        with:
          name: downloads
          path: target/downloads
