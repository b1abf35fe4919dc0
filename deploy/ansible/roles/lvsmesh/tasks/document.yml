---
- name: Read the current document
  ansible.builtin.command: lvsctl get -o json
  delegate_to: "{{ lvsmesh_seed }}"
  register: lvsmesh_get
  changed_when: false
  check_mode: false
  # The document may have passwords.
  no_log: true
  when: lvsmesh_fleet_status.revision > 0

- name: Start or keep the trial
  vars:
    ansible_become: false
    lvsmesh_names: "{{ lvsmesh_groups | map(attribute='name') | list }}"
  ansible.builtin.command:
    argv:
      - "{{ ansible_playbook_python }}"
      - "{{ role_path }}/files/trial.py"
      - "{{ lvsmesh_trial | bool | to_json | string }}"
      - "{{ dict(lvsmesh_names | zip(lvsmesh_groups | map(attribute='trial', default=false))) | to_json | string }}"
    stdin: "{{ (lvsmesh_text if lvsmesh_text is string else lvsmesh_text | to_json) | string }}"
  delegate_to: localhost
  register: lvsmesh_trial_document
  changed_when: false
  failed_when: false
  check_mode: false
  # The result contains the document, which may have passwords.
  no_log: true
  when: lvsmesh_trial | bool or lvsmesh_groups_on_trial | length > 0

- name: Show the error without the document
  ansible.builtin.fail:
    msg: "{{ lvsmesh_trial_document.stderr | default(lvsmesh_trial_document.msg, true) }}"
  when: lvsmesh_trial_document is not skipped and lvsmesh_trial_document.rc | default(1) != 0

# With --confirm-within, the fleet rolls a change back unless verify.yml confirms it. The first document has nothing to
# roll back to.
- name: Apply the document
  vars:
    lvsmesh_guarded: "{{ lvsmesh_verify | bool and not ansible_check_mode and lvsmesh_fleet_status.revision > 0 }}"
  ansible.builtin.command:
    cmd: >-
      lvsctl apply -f - -o json {{ '--dry-run' if ansible_check_mode else '' }}
      {{ '--yes' if lvsmesh_allow_harmful_change | bool else '' }}
      {{ '--confirm-within ' ~ lvsmesh_confirm_within | quote if lvsmesh_guarded else '' }}
    # Before ansible-core 2.19, text that looks like JSON is parsed unless the last filter is `string`.
    stdin: >-
      {{ (lvsmesh_trial_document.stdout if lvsmesh_trial | bool
          else lvsmesh_text if lvsmesh_text is string else lvsmesh_text | to_json) | string }}
  delegate_to: "{{ lvsmesh_seed }}"
  register: lvsmesh_apply
  changed_when: lvsmesh_apply.rc in [0, 3] and not (lvsmesh_apply.stdout | from_json).unchanged
  failed_when: lvsmesh_apply.rc not in ([0, 3] if ansible_check_mode else [0])
  check_mode: false

- name: Show the changes and their warnings
  ansible.builtin.debug:
    msg:
      changes: "{{ lvsmesh_applied.changes }}"
      warnings: "{{ lvsmesh_applied.warnings }}"
  when: (lvsmesh_applied.changes + lvsmesh_applied.warnings) | length > 0
