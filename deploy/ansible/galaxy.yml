---
namespace: lvsmesh
name: fleet
version: 0.11.0
readme: README.md
description: Installs, upgrades and configures an lvsmesh fleet
authors: [lvsmesh maintainers]
license: [Apache-2.0]
tags: [linux, networking]
