---
- name: Deploy lvsmesh
  hosts: lvsmesh_directors:lvsmesh_realservers
  become: true
  gather_facts: false
  roles:
    - lvsmesh
