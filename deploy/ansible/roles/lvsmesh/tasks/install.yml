---
# An upgrade restarts a running agent.
- name: Install the Debian package
  ansible.builtin.apt:
    deb: "/var/cache/lvsmesh/{{ lvsmesh_file }}"
    allow_downgrade: true
  when: lvsmesh_file.endswith('.deb')

- name: Install the RPM
  ansible.builtin.dnf:
    name: "/var/cache/lvsmesh/{{ lvsmesh_file }}"
    allow_downgrade: true
    # `deploy/package` does not sign the RPM.
    disable_gpg_check: true
  when: not lvsmesh_file.endswith('.deb')

- name: Validate and activate agent.toml
  ansible.builtin.shell: |
    set -e
    cd /var/cache/lvsmesh
    lvs-agent check-config --config "$PWD/agent.toml"
    if ! cmp -s agent.toml /etc/lvsmesh/agent.toml; then
      install -m 644 --backup=numbered agent.toml /etc/lvsmesh/agent.toml
      systemctl try-restart lvs-agent
    elif [ -e reloading ]; then
      systemctl try-restart lvs-agent
    fi
    rm -f reloading
    sha256sum {{ lvsmesh_file | quote }} >installed
  changed_when: true
