---
- name: Resolve the address
  ansible.builtin.include_tasks: address.yml
  when: lvsmesh_address_is_name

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
  diff: false

# This writes nothing: the file is replaced later, one node at a time.
- name: Show the changes to agent.toml  # noqa: risky-file-permissions
  ansible.builtin.template:
    src: agent.toml.j2
    dest: /etc/lvsmesh/agent.toml
  check_mode: true

# Comparing files, unlike a handler, also resumes a run that was interrupted.
- name: Compare them with what is installed
  ansible.builtin.shell:
    cmd: |
      cd /var/cache/lvsmesh
      file={{ lvsmesh_file | quote }}
      is_installed() {
        if [ -e installed ]; then
          sha256sum --status -c installed && grep -qF "$file" installed
        elif [ "${file%.deb}" != "$file" ]; then
          # The package was installed by hand.
          version=$(dpkg-deb -f "$file" Version) && [ "$version" = "$(dpkg-query -W -f '${Version}' lvsmesh)" ]
        else
          version=$(rpm -qp "$file") && [ "$version" = "$(rpm -q lvsmesh)" ]
        fi
      }
      command -v lvs-agent && [ ! -e reloading ] && is_installed && echo package
      # Check mode has not staged the file.
      new=$(mktemp)
      cat >"$new"
      cmp -s "$new" /etc/lvsmesh/agent.toml && echo config
      lvs-agent check-config --config "$new" --reload-from /etc/lvsmesh/agent.toml && echo reloadable
      rm "$new"
      systemctl is-active lvs-agent
    stdin: "{{ lookup('ansible.builtin.template', 'agent.toml.j2') }}"
    stdin_add_newline: false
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
    lvsmesh_node_name: "{{ lvsmesh_name }}"

- name: Reload where that is enough
  ansible.builtin.include_tasks: reload.yml
  when: not ansible_check_mode and lvsmesh_needs_only_reload

- name: Upgrade running agents one at a time
  ansible.builtin.include_tasks: upgrade.yml
  loop: "{{ lvsmesh_rollout }}"
  when:
    - item == inventory_hostname and not ansible_check_mode
    - lvsmesh_outdated and not lvsmesh_needs_only_reload and lvsmesh_node.rc == 0

- name: Report what check mode has skipped
  ansible.builtin.debug:
    msg: >-
      would {{ 'install and join' if lvsmesh_in_fleet.rc != 0
               else 'reload' if lvsmesh_needs_only_reload else 'upgrade or restart' }}
  changed_when: true
  when:
    - ansible_check_mode
    - lvsmesh_outdated or lvsmesh_in_fleet.rc != 0

- name: Read the fleet's revision
  ansible.builtin.command: lvsctl status -o json
  delegate_to: "{{ lvsmesh_seed }}"
  register: lvsmesh_status
  changed_when: false
  failed_when: false
  check_mode: false
  when: lvsmesh_acts_for_fleet and lvsmesh_document | length > 0

- name: Apply the document
  ansible.builtin.include_tasks: document.yml
  when: lvsmesh_acts_for_fleet and lvsmesh_document | length > 0

- name: Verify the result
  ansible.builtin.include_tasks: verify.yml
  when: lvsmesh_acts_for_fleet and lvsmesh_verify | bool and not ansible_check_mode
