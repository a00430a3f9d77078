version: "2"
run:
  allow-parallel-runners: true
linters:
  default: standard
  exclusions:
    # Errors of Close, of printing and of removing a file need no check.
    presets: [std-error-handling]
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
