---
lvsmesh_roles: >-
  {{ ['director'] * (inventory_hostname in lvsmesh_directors)
     + ['realserver'] * (inventory_hostname in lvsmesh_realservers) }}
lvsmesh_file: "{{ lvsmesh_package | basename }}"
lvsmesh_outdated: >-
  {{ 'current' not in lvsmesh_node.stdout_lines
     or lvsmesh_staged_package is changed or lvsmesh_staged_config is changed }}
