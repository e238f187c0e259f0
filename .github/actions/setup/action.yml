name: Set up the container
description: Prepares the golang image for .ci/run and make test-long.

runs:
  using: composite
  steps:
    # The workspace belongs to the runner's user, so Git would refuse to read it as root.
    - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    # .ci/deps uses micromamba for the programs that Debian lacks.
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
        generate-run-shell: false
        post-cleanup: none
