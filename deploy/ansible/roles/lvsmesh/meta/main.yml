---
galaxy_info:
  author: lvsmesh maintainers
  description: Installs, upgrades and configures an lvsmesh fleet
  license: Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
