name: Install the languages
description: Installs Rust and the languages of the SDKs, in newer versions than the system's
runs:
  using: composite
  steps:
    - shell: bash
      run: rustup toolchain install
    - uses: actions/setup-go@v6
      with:
        go-version-file: deploy/monitoring/test/go.mod
    # Only Airflow's test uses `python3.14`. The next step provides `python3`.
    - uses: actions/setup-python@v6
      with:
        python-version: "3.14"
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
