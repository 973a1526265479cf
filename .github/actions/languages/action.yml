name: Languages
description: Installs the releases of Python, Node.js, Go, Java and Maven that the tests need.

runs:
  using: composite
  steps:
    - uses: actions/setup-python@v7
      with:
        python-version: "3.15"
    - uses: actions/setup-node@v7
      with:
        node-version: 26
    - uses: actions/setup-go@v7
      with:
        go-version-file: tests/bench/go/go.mod
        cache: false
    - uses: actions/setup-java@v6
      with:
        distribution: temurin
        java-version: 25
    - shell: bash
      env:
        MAVEN: 3.10.3
      run: |
        curl -fsSL "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$MAVEN/apache-maven-$MAVEN-bin.tar.gz" | tar -xz -C /opt
        echo "/opt/apache-maven-$MAVEN/bin" >>"$GITHUB_PATH"
