---
- name: Deploy lvsmesh
  hosts: lvsmesh_directors:lvsmesh_realservers
  become: true
  gather_facts: false
  # The role upgrades one node at a time, and shares results between hosts.
  strategy: linear
  roles:
    - lvsmesh
