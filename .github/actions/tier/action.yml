name: Run a tier
description: Runs .ci/run as root, which the tests of disks, containers and packages need
inputs:
  arguments:
    description: The command of xtask, such as a tier with its jobs
    required: true
runs:
  using: composite
  steps:
    # Installs the pinned tools without compiling them.
    - uses: mamba-org/setup-micromamba@v2
    - uses: ./.github/actions/languages
    - shell: bash
      env:
        ARGUMENTS: ${{ inputs.arguments }}
      run: |
        git config --global --add safe.directory "$PWD"
        read -ra arguments <<<"$ARGUMENTS"
        sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run "${arguments[@]}"
