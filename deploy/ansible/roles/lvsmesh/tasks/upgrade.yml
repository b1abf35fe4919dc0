---
- name: Stop after a node that failed
  ansible.builtin.assert:
    that: lvsmesh_rollout == ansible_play_batch
    fail_msg: "not upgraded, because {{ lvsmesh_rollout | difference(ansible_play_batch) | join(', ') }} failed"
    quiet: true

- name: Wait until this node can stop without an outage
  ansible.builtin.command: "lvsctl node can-stop {{ lvsmesh_name | quote }}"
  delegate_to: "{{ lvsmesh_seed }}"
  register: lvsmesh_can_stop
  until: lvsmesh_can_stop.rc == 0
  retries: "{{ lvsmesh_can_stop_retries }}"
  delay: 2
  changed_when: false
  when: not lvsmesh_allow_outage | bool

- name: Install and restart
  ansible.builtin.import_tasks: install.yml

- name: Wait until its agent answers
  ansible.builtin.command: lvsctl status
  register: lvsmesh_status
  until: lvsmesh_status.rc in [0, 3]
  failed_when: lvsmesh_status.rc not in [0, 3]
  retries: 15
  delay: 2
  changed_when: false
