# Dependabot reads only files that are named go.mod. CONTRIBUTING.md says how to update the tools in .ci/*.mod.
version: 2
updates:
  # The benchmark's module requires the main one, so both must be updated in one pull request.
  - package-ecosystem: gomod
    directories: [/, /cmd/internal/bench/peers]
    schedule: {interval: weekly}
    groups:
      go: {patterns: ["*"]}

  - package-ecosystem: npm
    directory: /.ci/console
    schedule: {interval: monthly}
    groups:
      console-checks: {patterns: ["*"]}

  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: monthly}
    groups:
      actions: {patterns: ["*"]}
