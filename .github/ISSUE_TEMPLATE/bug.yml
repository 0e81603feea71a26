name: Bug report
description: Kontiki does something wrong. For a vulnerability, follow SECURITY.md instead.
body:
  - type: textarea
    id: what
    attributes:
      label: What happened, and what did you expect?
      description: Give the commands and manifests that show it. If Kubernetes behaves differently, say how.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `kontiki --version`, and the distribution of the hosts.
    validations:
      required: true
  - type: textarea
    id: support
    attributes:
      label: Archive of `kontiki support`
      description: >-
        Run `kontiki support` as root on a host that has the fault, and drop its archive here.
        This report is public, so look through the archive first: it has names, addresses and logs.
