# Pushes the images and the chart of a release when a maintainer publishes it. It builds nothing.
name: Publish

on:
  release:
    types: [published]

permissions:
  contents: read
  packages: write

jobs:
  push:
    # The runner's image has gh, helm, jq and skopeo.
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - run: df -h . /tmp
      - uses: actions/checkout@v5
        with:
          # The version comes from the tag.
          fetch-depth: 0
          persist-credentials: false
      - run: scripts/publish download
        env:
          GH_TOKEN: ${{ github.token }}
      - run: scripts/publish push
        env:
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_PASSWORD: ${{ github.token }}
      - name: Free disk space
        if: always()
        run: df -h . /tmp
