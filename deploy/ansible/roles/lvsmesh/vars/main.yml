---
lvsmesh_roles: >-
  {{ ['director'] * (inventory_hostname in lvsmesh_directors)
     + ['realserver'] * (inventory_hostname in lvsmesh_realservers) }}
lvsmesh_file: "{{ lvsmesh_package | basename }}"
# Check mode has not staged a new package.
lvsmesh_package_is_current: >-
  {{ 'package' in lvsmesh_node.stdout_lines and not (ansible_check_mode and lvsmesh_staged_package is changed) }}
lvsmesh_outdated: "{{ not lvsmesh_package_is_current or 'config' not in lvsmesh_node.stdout_lines }}"
lvsmesh_needs_only_reload: >-
  {{ lvsmesh_outdated and lvsmesh_package_is_current and 'reloadable' in lvsmesh_node.stdout_lines
     and lvsmesh_node.rc == 0 }}
lvsmesh_address_is_name: "{{ lvsmesh_address is not search('^[0-9.]+$|:') }}"
lvsmesh_ip: "{{ lvsmesh_resolved.stdout if lvsmesh_address_is_name else lvsmesh_address }}"
lvsmesh_addresses: "{{ [lvsmesh_ip] + lvsmesh_extra_addresses }}"
# The same as lvsctl prints them: an IPv6 address has several spellings.
lvsmesh_canonicalizer: "import ipaddress, sys; print(*map(ipaddress.ip_address, sys.argv[1:]))"
lvsmesh_canonical_addresses: >-
  {{ lookup('ansible.builtin.pipe',
            ([ansible_playbook_python, '-c', lvsmesh_canonicalizer] + lvsmesh_addresses) | map('quote') | join(' '))
     .split() }}
# One host applies the document and verifies the fleet, unless an upgrade has failed or check mode has found no fleet.
lvsmesh_acts_for_fleet: >-
  {{ inventory_hostname == ansible_play_batch[0] and lvsmesh_rollout == ansible_play_batch
     and (lvsmesh_members | length > 0 or not ansible_check_mode) }}

# The last output of `lvsctl status`, which is empty if no agent answered.
lvsmesh_fleet_status: >-
  {{ {'quorum': false, 'revision': 0, 'nodes': [], 'vips': [], 'services': [], 'warnings': []}
     | combine(lvsmesh_status.stdout | default('{}', true) | from_json) }}
lvsmesh_text: "{{ lookup('ansible.builtin.template', lvsmesh_document) }}"
# The last output of `lvsctl get`.
lvsmesh_fleet_document: "{{ lvsmesh_get.stdout | default('{}', true) | from_json }}"
lvsmesh_groups: "{{ lvsmesh_fleet_document.vips | default([]) }}"
lvsmesh_groups_on_trial: >-
  {{ lvsmesh_groups | selectattr('trial', 'defined') | selectattr('trial') | map(attribute='name') | list }}
lvsmesh_services_on_trial: >-
  {{ lvsmesh_fleet_document.services | default([]) | selectattr('vip', 'in', lvsmesh_groups_on_trial)
     | map(attribute='name') | list }}
lvsmesh_applied: "{{ lvsmesh_apply.stdout | default('{}', true) | from_json }}"
lvsmesh_superseded: >-
  {{ lvsmesh_applied.trial is defined and lvsmesh_fleet_status.revision > lvsmesh_applied.revision }}
lvsmesh_problems: "{{ lookup('ansible.builtin.template', role_path ~ '/templates/problems.yml.j2') | from_yaml }}"

# A sole primary is a holder that cannot stop only because mandatory tracking excludes every other director.
lvsmesh_other_directors: >-
  {{ lvsmesh_fleet_status.nodes | selectattr('roles', 'contains', 'director')
     | rejectattr('name', 'eq', lvsmesh_name) }}
lvsmesh_is_sole_primary: >-
  {{ lvsmesh_fleet_status.quorum
     and lvsmesh_fleet_status.nodes | rejectattr('reachable') | length == 0
     and lvsmesh_name in lvsmesh_fleet_status.vips | map(attribute='holder')
     and lvsmesh_other_directors | length > 0
     and lvsmesh_other_directors | map(attribute='unready', default='') | reject('search', 'mandatory tracked.* fails')
         | length == 0 }}
