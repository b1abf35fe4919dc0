---
# The next run restarts the agent if `reloading` is left, so a reload that fails is not forgotten.
- name: Activate agent.toml without a restart
  ansible.builtin.shell: |
    set -e
    cd /var/cache/lvsmesh
    touch reloading
    install -m 644 --backup=numbered agent.toml /etc/lvsmesh/agent.toml
    systemctl reload lvs-agent
    rm reloading
  changed_when: true
