name: Run a tier
description: Runs .ci/run as root, which the tests of disks, containers and packages need
inputs:
  arguments:
    description: The tier and its jobs
    required: true
runs:
  using: composite
  steps:
    # Installs the pinned tools without compiling them.
    - uses: mamba-org/setup-micromamba@v2
    - shell: bash
      env:
        ARGUMENTS: ${{ inputs.arguments }}
      run: |
        rustup toolchain install
        git config --global --add safe.directory "$PWD"
        read -ra arguments <<<"$ARGUMENTS"
        sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run "${arguments[@]}"
