name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yaml

  # A profile is recorded by running the executable, so each architecture needs a machine of its own.
  arm64:
    needs: ci
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install Rust
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal --component llvm-tools
          echo "RUSTUP_TOOLCHAIN=$version" >> "$GITHUB_ENV"
      - run: cargo xtask dist
      - uses: actions/upload-artifact@v4
        with:
          name: arm64
          path: target/dist/ringfort

  publish:
    needs: arm64
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version-file: sdk/typescript/package.json
      - name: Install the toolchains
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal --component llvm-tools
          sudo apt-get update
          sudo apt-get install --yes libclang-dev
          {
            echo "RUSTUP_TOOLCHAIN=$version"
            echo "REGISTRY=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}"
            echo "VERSION=${GITHUB_REF_NAME#v}"
          } >> "$GITHUB_ENV"
      - uses: actions/download-artifact@v4
        with:
          name: arm64
          path: target/arm64
      - run: cargo xtask release --tag "$GITHUB_REF_NAME" --repository "$REGISTRY/ringfort" --rocksdb --other-executable target/arm64/ringfort
      - name: Push the images and the chart
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          for image in "$REGISTRY/ringfort:$VERSION" "$REGISTRY/ringfort-router:$VERSION"; do
            docker push "$image-amd64"
            docker push "$image-arm64"
            docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          done
          docker push "$REGISTRY/ringfort:$VERSION-rocksdb"
          helm push "target/artifacts/ringfort-$VERSION.tgz" "oci://$REGISTRY/charts"
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file CHANGELOG.md target/artifacts/*
