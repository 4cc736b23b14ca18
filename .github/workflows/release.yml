# A tag such as v0.3.0 runs all checks, and then drafts a release with the wheel, the other packages and the API's page.
# Publishing the draft pushes the image, and sends the JavaScript package to npm.
# docs/design/checklists.md says what npm needs once.
name: release

on:
  push:
    tags: ["v*"]
  release:
    types: [published]

permissions:
  contents: read

jobs:
  check:
    if: github.event_name == 'push'
    uses: ./.github/workflows/check.yml

  packages:
    if: github.event_name == 'push'
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: |
          pip install build
          python -m build --outdir dist
          python -m build --outdir dist sdk
          # The wheel must have the tag's version.
          test -f "dist/wukong_im-${GITHUB_REF_NAME#v}-py3-none-any.whl"
          # npm accepts a package from a workflow only if the package names the workflow's repository.
          (cd sdk/js && npm pkg set repository.type=git "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git" repository.directory=sdk/js)
          npm pack --pack-destination dist ./sdk/js
          scripts/generate-api-docs dist/api.html
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: dist

  release:
    needs: [check, packages]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: packages # not what the checks may upload
          path: dist
      - run: gh release create "$GITHUB_REF_NAME" --draft --generate-notes --repo "$GITHUB_REPOSITORY" dist/*
        env:
          GH_TOKEN: ${{ github.token }}

  # A release can also be written by hand, for any commit.
  checked:
    if: github.event_name == 'release'
    runs-on: ubuntu-latest
    timeout-minutes: 5
    permissions:
      actions: read
    steps:
      - run: |
          passed="$(gh run list --repo "$GITHUB_REPOSITORY" --workflow release.yml --event push --commit "$GITHUB_SHA" \
            --status success --json databaseId --jq length)"
          if [ "$passed" = 0 ]; then
            echo "::error::The run for this tag has not passed. Once it has, run this workflow again."
            exit 1
          fi
        env:
          GH_TOKEN: ${{ github.token }}

  npm:
    needs: checked
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: read
      id-token: write # trusted publishing: npm accepts the identity of this workflow instead of a token
    env:
      TAG: ${{ github.event.release.tag_name }}
    steps:
      - uses: actions/setup-node@v7
        with:
          node-version: 26 # trusted publishing needs npm 11.5.1
          registry-url: https://registry.npmjs.org
      # The archive of the release itself. The step fails if its version is not the tag's.
      - run: gh release download "$TAG" --repo "$GITHUB_REPOSITORY" --pattern "wukong-im-client-${TAG#v}.tgz"
        env:
          GH_TOKEN: ${{ github.token }}
      - run: |
          # A maintainer publishes the first version by hand.
          if [ -n "$(npm view "wukong-im-client@${TAG#v}" version)" ]; then echo "::notice::npm already has this version"; exit; fi
          npm publish ./wukong-im-client-*.tgz --access public --tag "$CHANNEL"
        env:
          CHANNEL: ${{ github.event.release.prerelease && 'next' || 'latest' }}

  image:
    needs: checked
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v7
      - uses: docker/setup-qemu-action@v4
      - uses: docker/setup-buildx-action@v4
      - uses: docker/login-action@v4
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - uses: docker/metadata-action@v6
        id: names
        with:
          images: ghcr.io/${{ github.repository }}
          tags: type=raw,value=${{ github.event.release.tag_name }}
          flavor: latest=${{ !github.event.release.prerelease }}
      - uses: docker/build-push-action@v7
        with:
          context: .
          platforms: linux/amd64,linux/arm64
          push: true
          tags: ${{ steps.names.outputs.tags }}
          labels: ${{ steps.names.outputs.labels }}
