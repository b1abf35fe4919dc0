---
lvsmesh_roles: >-
  {{ ['director'] * (inventory_hostname in lvsmesh_directors)
     + ['realserver'] * (inventory_hostname in lvsmesh_realservers) }}
lvsmesh_file: "{{ lvsmesh_package | basename }}"
lvsmesh_outdated: >-
  {{ 'current' not in lvsmesh_node.stdout_lines
     or lvsmesh_staged_package is changed or lvsmesh_staged_config is changed }}
lvsmesh_address_is_name: "{{ lvsmesh_address is not search('^[0-9.]+$|:') }}"
lvsmesh_ip: "{{ lvsmesh_resolved.stdout if lvsmesh_address_is_name else lvsmesh_address }}"
# One host applies the document and verifies the fleet, unless an upgrade has failed or check mode has found no fleet.
lvsmesh_acts_for_fleet: >-
  {{ inventory_hostname == ansible_play_batch[0] and lvsmesh_rollout == ansible_play_batch
     and (lvsmesh_members | length > 0 or not ansible_check_mode) }}

# The last output of `lvsctl status`, which is empty if no agent answered.
lvsmesh_fleet_status: >-
  {{ {'quorum': false, 'revision': 0, 'nodes': [], 'vips': [], 'services': [], 'warnings': []}
     | combine(lvsmesh_status.stdout | default('{}', true) | from_json) }}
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
