---
# Debian resolves a machine's own name to 127.0.1.1, so the name is also resolved on the control node.
- name: Find this machine's address among those of its name
  vars:
    lvsmesh_resolver: "import socket, sys; print(*{it[4][0] for it in socket.getaddrinfo(sys.argv[1], 0)})"
    lvsmesh_resolve: >-
      {{ ansible_playbook_python | quote }} -c {{ lvsmesh_resolver | quote }} {{ lvsmesh_address | quote }}
  ansible.builtin.shell: |
    set -o pipefail
    candidates={{ lookup('ansible.builtin.pipe', lvsmesh_resolve ~ ' 2>/dev/null || true') | quote }}
    candidates+=" $(getent ahosts {{ lvsmesh_address | quote }} | cut -d ' ' -f 1)"
    for family in -4 -6; do
      for address in $(printf '%s\n' $candidates | sort -u); do
        [ -z "$(ip $family -o address show scope global to "$address" 2>/dev/null)" ] || { echo "$address"; exit; }
      done
    done
    echo $(printf '%s\n' $candidates | sort -u)
    exit 1
  args:
    executable: /bin/bash
  register: lvsmesh_resolved
  changed_when: false
  failed_when: false
  check_mode: false

- name: Require one
  ansible.builtin.assert:
    that: lvsmesh_resolved.rc == 0
    fail_msg: >-
      invalid lvsmesh_address {{ lvsmesh_address }}: expected an IP address, or a name of an address on this machine
      other than loopback; it resolves to {{ lvsmesh_resolved.stdout | default('nothing', true) }}
    quiet: true
