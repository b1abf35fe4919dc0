---
# With --confirm-within, the fleet rolls a change back unless verify.yml confirms it. The first document has nothing to
# roll back to.
- name: Apply the document
  vars:
    lvsmesh_text: "{{ lookup('ansible.builtin.template', lvsmesh_document) }}"
    lvsmesh_guarded: "{{ lvsmesh_verify | bool and not ansible_check_mode and lvsmesh_fleet_status.revision > 0 }}"
  ansible.builtin.command:
    cmd: >-
      lvsctl apply -f - -o json {{ '--dry-run' if ansible_check_mode else '--yes' }}
      {{ '--confirm-within ' ~ lvsmesh_confirm_within | quote if lvsmesh_guarded else '' }}
    # Before ansible-core 2.19, text that looks like JSON is parsed unless the last filter is `string`.
    stdin: "{{ (lvsmesh_text if lvsmesh_text is string else lvsmesh_text | to_json) | string }}"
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
