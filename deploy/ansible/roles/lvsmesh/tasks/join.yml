---
- name: Create a token for this machine alone
  ansible.builtin.command: >-
    lvsctl token create -o json --for 5m --name {{ lvsmesh_name | quote }} --roles {{ lvsmesh_roles | join(',') }}
  delegate_to: "{{ lvsmesh_seed }}"
  register: lvsmesh_token
  changed_when: true
  failed_when: false
  no_log: true

- name: Join
  ansible.builtin.command:
    argv: >-
      {{ ['lvs-agent', 'join', (lvsmesh_token.stdout | from_json).address,
          '--token=' ~ (lvsmesh_token.stdout | from_json).text]
         + (['--yes'] if lvsmesh_allow_untracked_director | bool else []) }}
  register: lvsmesh_join
  changed_when: true
  failed_when: false
  no_log: true
  when: lvsmesh_token.rc == 0

- name: Show the error without the token
  ansible.builtin.fail:
    msg: >-
      {{ lvsmesh_join.stderr | default(lvsmesh_token.stderr)
         | replace('add --yes', 'set lvsmesh_allow_untracked_director') }}
  when: lvsmesh_token.rc != 0 or lvsmesh_join.rc != 0

- name: Start the agent
  ansible.builtin.systemd:
    name: lvs-agent
    state: started
    enabled: true
