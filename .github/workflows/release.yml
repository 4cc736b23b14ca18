# A tag such as v0.3.0 gets the packages, the API's page and the image. The release stays a draft until somebody publishes it.
# Publishing it sends the JavaScript package to npm, if the repository has the secret NPM_TOKEN.
name: release

on:
  push:
    tags: ["v*"]
  release:
    types: [published]

permissions:
  contents: read

jobs:
  packages:
    if: github.event_name == 'push'
    strategy:
      matrix:
        os: [ubuntu-latest, ubuntu-24.04-arm, macos-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - run: pip install build
      - run: python -m build --wheel --outdir dist
      # One job builds the source packages: files of the same name would overwrite each other in the release.
      - if: matrix.os == 'ubuntu-latest'
        run: |
          python -m build --sdist --outdir dist
          python -m build --outdir dist sdk
          npm pack --pack-destination dist ./sdk/js
          scripts/generate-api-docs dist/api.html
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.os }}
          path: dist

  release:
    needs: packages
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: dist
          merge-multiple: true
      - run: gh release create "$GITHUB_REF_NAME" --draft --generate-notes --repo "$GITHUB_REPOSITORY" dist/*
        env:
          GH_TOKEN: ${{ github.token }}

  npm:
    if: github.event_name == 'release'
    runs-on: ubuntu-latest
    timeout-minutes: 10
    env:
      TAG: ${{ github.event.release.tag_name }}
    steps:
      - uses: actions/setup-node@v4
        with:
          node-version: 22
          registry-url: https://registry.npmjs.org
      # The archive of the release itself. The step fails if its version is not the tag's.
      - run: gh release download "$TAG" --repo "$GITHUB_REPOSITORY" --pattern "wukong-im-client-${TAG#v}.tgz"
        env:
          GH_TOKEN: ${{ github.token }}
      - run: |
          if [ -z "$NODE_AUTH_TOKEN" ]; then echo "::warning::not published to npm: the secret NPM_TOKEN is missing"; exit; fi
          npm publish ./wukong-im-client-*.tgz --access public --tag "$CHANNEL"
        env:
          NODE_AUTH_TOKEN: ${{ secrets.NPM_TOKEN }}
          CHANNEL: ${{ github.event.release.prerelease && 'next' || 'latest' }}

  image:
    if: github.event_name == 'push'
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v4
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - uses: docker/metadata-action@v5
        id: names
        with:
          images: ghcr.io/${{ github.repository }}
      - uses: docker/build-push-action@v6
        with:
          context: .
          platforms: linux/amd64,linux/arm64
          push: true
          tags: ${{ steps.names.outputs.tags }}
          labels: ${{ steps.names.outputs.labels }}
