---
- name: Deploy lvsmesh
  ansible.builtin.import_playbook: ../site.yml
