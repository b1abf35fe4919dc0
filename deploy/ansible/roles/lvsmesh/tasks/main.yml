---
- name: Stage the package
  ansible.builtin.copy:
    src: "{{ lvsmesh_package }}"
    dest: /var/cache/lvsmesh/
    mode: "0644"
  register: lvsmesh_staged_package

- name: Stage agent.toml
  ansible.builtin.template:
    src: agent.toml.j2
    dest: /var/cache/lvsmesh/agent.toml
    mode: "0600"
  register: lvsmesh_staged_config

# Comparing files, unlike a handler, also resumes a run that was interrupted.
- name: Compare them with what is installed
  ansible.builtin.shell: |
    cd /var/cache/lvsmesh
    command -v lvs-agent && sha256sum --status -c installed && grep -qF {{ lvsmesh_file | quote }} installed &&
      cmp -s agent.toml /etc/lvsmesh/agent.toml && echo current
    systemctl is-active lvs-agent
  register: lvsmesh_node
  changed_when: false
  failed_when: false
  check_mode: false

- name: Install where no agent runs
  ansible.builtin.include_tasks: install.yml
  when: not ansible_check_mode and lvsmesh_outdated and lvsmesh_node.rc != 0

- name: Create or join the fleet
  ansible.builtin.import_tasks: membership.yml

- name: Remember the hosts, to stop after the first that fails
  ansible.builtin.set_fact:
    lvsmesh_rollout: "{{ ansible_play_batch }}"

- name: Upgrade running agents one at a time
  ansible.builtin.include_tasks: upgrade.yml
  loop: "{{ lvsmesh_rollout }}"
  when: item == inventory_hostname and not ansible_check_mode and lvsmesh_outdated and lvsmesh_node.rc == 0

- name: Report what check mode has skipped
  ansible.builtin.debug:
    msg: "would {{ 'upgrade or restart' if lvsmesh_in_fleet.rc == 0 else 'install and join' }}"
  changed_when: true
  when:
    - ansible_check_mode
    - lvsmesh_outdated or lvsmesh_in_fleet.rc != 0

- name: Apply the document
  ansible.builtin.command:
    cmd: "lvsctl apply -f - -o json {{ '--dry-run' if ansible_check_mode else '--yes' }}"
    stdin: "{{ lookup('ansible.builtin.template', lvsmesh_document, convert_data=false) }}"
  delegate_to: "{{ lvsmesh_seed }}"
  register: lvsmesh_apply
  changed_when: >-
    (lvsmesh_apply.rc == 3 if ansible_check_mode
    else lvsmesh_apply.rc == 0 and not (lvsmesh_apply.stdout | from_json).unchanged)
  failed_when: lvsmesh_apply.rc not in ([0, 3] if ansible_check_mode else [0])
  check_mode: false
  when:
    - inventory_hostname == ansible_play_batch[0] and lvsmesh_rollout == ansible_play_batch
    - lvsmesh_document | length > 0
    - lvsmesh_members | length > 0 or not ansible_check_mode
