---
- name: Stop after a node that failed
  ansible.builtin.assert:
    that: lvsmesh_rollout == ansible_play_batch
    fail_msg: "not upgraded, because {{ lvsmesh_rollout | difference(ansible_play_batch) | join(', ') }} failed"
    quiet: true

- name: Check whether this node is the only one that mandatory tracking allows
  ansible.builtin.command: lvsctl status -o json
  delegate_to: "{{ lvsmesh_seed }}"
  register: lvsmesh_status
  # A standby that was just restarted has no result for its items yet.
  until: lvsmesh_status.rc in [0, 3] and 'has not passed yet' not in lvsmesh_status.stdout
  failed_when: lvsmesh_status.rc not in [0, 3]
  retries: "{{ lvsmesh_can_stop_retries }}"
  delay: 2
  changed_when: false
  when: lvsmesh_allow_primary_restart | bool and not lvsmesh_allow_outage | bool

- name: Wait until this node can stop without an outage
  when: not (lvsmesh_allow_outage | bool or lvsmesh_is_sole_primary)
  block:
    - name: Ask the fleet
      ansible.builtin.command: "lvsctl node can-stop {{ lvsmesh_name | quote }}"
      delegate_to: "{{ lvsmesh_seed }}"
      register: lvsmesh_can_stop
      until: lvsmesh_can_stop.rc == 0
      retries: "{{ lvsmesh_can_stop_retries }}"
      delay: 2
      changed_when: false
  rescue:
    - name: Report why it cannot
      ansible.builtin.fail:
        msg: >-
          {{ lvsmesh_can_stop.stdout or lvsmesh_can_stop.stderr }}. If mandatory tracking excludes all standbys on
          purpose, set lvsmesh_allow_primary_restart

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
