---
# An agent that does not answer is reported below.
- name: Read which VIP groups are on trial
  ansible.builtin.command: lvsctl get -o json
  delegate_to: "{{ lvsmesh_seed }}"
  register: lvsmesh_get
  changed_when: false
  failed_when: false
  no_log: true

- name: Wait until the VIPs are served and every node is up
  ansible.builtin.command: lvsctl status -o json
  delegate_to: "{{ lvsmesh_seed }}"
  register: lvsmesh_status
  # The last attempt passes too, so that the tasks below can show a readable error.
  until: >-
    lvsmesh_problems | length == 0 or lvsmesh_superseded
    or lvsmesh_status.attempts | default(1) >= lvsmesh_verify_retries | int
  retries: "{{ lvsmesh_verify_retries }}"
  delay: 2
  changed_when: false
  failed_when: false

- name: Show the fleet's warnings
  ansible.builtin.debug:
    msg: "{{ lvsmesh_fleet_status.warnings }}"
  when: lvsmesh_fleet_status.warnings | length > 0

- name: Read why the revision was replaced
  ansible.builtin.command: lvsctl history -n 1 -o json
  delegate_to: "{{ lvsmesh_seed }}"
  register: lvsmesh_history
  changed_when: false
  when: lvsmesh_superseded

- name: Require that the document is still in force
  ansible.builtin.fail:
    msg: "the document is no longer in force: {{ (lvsmesh_history.stdout | from_json)[0].message }}"
  when: lvsmesh_superseded

# If this fails, as without a quorum, the fleet rolls back when its timer expires.
- name: Roll the change back
  ansible.builtin.command: "lvsctl rollback --pending {{ lvsmesh_applied.revision }}"
  delegate_to: "{{ lvsmesh_seed }}"
  register: lvsmesh_rollback
  changed_when: lvsmesh_rollback.rc == 0
  failed_when: false
  # A node may have been unreachable before the change, so that alone leaves time for `lvsctl confirm`.
  when:
    - lvsmesh_applied.trial is defined
    - lvsmesh_problems | reject('search', ' is unreachable') | list | length > 0

- name: Require a fleet that serves
  ansible.builtin.fail:
    msg: >-
      {{ lvsmesh_problems | join('; ') }}{{
      '' if lvsmesh_rollback is skipped
      else '; ' ~ lvsmesh_rollback.stdout if lvsmesh_rollback.rc == 0
      else '. The change will be rolled back unless you run `lvsctl confirm`' }}
  when: lvsmesh_problems | length > 0

- name: Confirm the change
  ansible.builtin.command: "lvsctl confirm {{ lvsmesh_applied.revision }}"
  delegate_to: "{{ lvsmesh_seed }}"
  changed_when: true
  when: lvsmesh_applied.trial is defined
