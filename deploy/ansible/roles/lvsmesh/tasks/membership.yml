---
- name: Ask whether this machine is a member
  ansible.builtin.command: lvs-agent in-fleet
  register: lvsmesh_in_fleet
  changed_when: false
  failed_when: false
  check_mode: false

# Exits with 0 for a working member, and with 10 for a member that has no quorum, is not running, or was removed.
- name: Ask every director, also outside the play
  ansible.builtin.shell: |
    lvs-agent in-fleet || exit 1
    case $(lvsctl status -o json) in
      *'"raft": "removed"'*) exit 10 ;;
      *'"raft": "copy"'*) exit 10 ;;
      *'"raft": "superseded"'*) exit 10 ;;
      *'"quorum": true'*) exit 0 ;;
    esac
    exit 10
  delegate_to: "{{ item }}"
  loop: "{{ lvsmesh_directors }}"
  when: inventory_hostname == ansible_play_batch[0]
  register: lvsmesh_survey
  ignore_unreachable: true
  changed_when: false
  failed_when: false
  check_mode: false

- name: Choose the director through which the others join
  vars:
    answers: "{{ hostvars[ansible_play_batch[0]].lvsmesh_survey.results }}"
    members: "{{ answers | selectattr('rc', 'defined') | selectattr('rc', 'in', [0, 10]) | sort(attribute='rc') }}"
  ansible.builtin.set_fact:
    lvsmesh_members: "{{ members }}"
    lvsmesh_unreachable: "{{ answers | rejectattr('rc', 'defined') }}"
    lvsmesh_seed: "{{ members[0].item if members else lvsmesh_directors[0] }}"

- name: Refuse to create what may be a second fleet
  ansible.builtin.assert:
    that:
      - ansible_limit is undefined
      - lvsmesh_directors is subset(ansible_play_batch)
      - lvsmesh_unreachable | length == 0
      - 0 not in ansible_play_batch | map('extract', hostvars, ['lvsmesh_in_fleet', 'rc'])
    fail_msg: >-
      no reachable director is a member. A fleet is created only without --limit, if every director answers, and if no
      machine is a member
    quiet: true
  when: lvsmesh_members | length == 0

# The output is discarded because it contains tokens.
- name: Create the fleet
  ansible.builtin.shell: "lvs-agent init --fleet {{ lvsmesh_fleet | quote }} >/dev/null"
  register: lvsmesh_init
  changed_when: true
  when: lvsmesh_members | length == 0 and inventory_hostname == lvsmesh_seed

- name: Start the members' agents
  ansible.builtin.systemd:
    name: lvs-agent
    state: started
    enabled: true
  when: lvsmesh_in_fleet.rc == 0 or lvsmesh_init is not skipped

- name: Join the other machines
  ansible.builtin.include_tasks: join.yml
  when: lvsmesh_in_fleet.rc != 0 and lvsmesh_init is skipped and not ansible_check_mode

# A node that was removed keeps its identity, so `lvs-agent in-fleet` succeeds on it. An agent that does not answer is
# reported later.
- name: Ask the fleet for its members
  ansible.builtin.command: lvsctl status -o json
  delegate_to: "{{ lvsmesh_seed }}"
  register: lvsmesh_status
  changed_when: false
  failed_when: false
  check_mode: false
  when: lvsmesh_in_fleet.rc == 0

- name: Refuse a node that was removed
  ansible.builtin.assert:
    that: >-
      lvsmesh_fleet_status.nodes | selectattr('name', 'eq', lvsmesh_name)
      | selectattr('raft', 'in', ['voter', 'witness', 'learner']) | length > 0
    fail_msg: >-
      {{ lvsmesh_name }} is not a member, according to {{ lvsmesh_seed }}. Take it out of the inventory, or let it join
      again: run `systemctl stop lvs-agent && lvs-agent leave` on it, and repeat the play
    quiet: true
  when: lvsmesh_fleet_status.nodes | length > 0

# Roles and addresses are registered when a node joins, so a restart would not apply them.
- name: Refuse changed roles or addresses
  vars:
    node: "{{ lvsmesh_fleet_status.nodes | selectattr('name', 'eq', lvsmesh_name) | first }}"
  ansible.builtin.assert:
    that:
      - node.roles | sort == lvsmesh_roles | sort
      - node.addresses | first == lvsmesh_canonical_addresses | first
      - node.addresses | sort == lvsmesh_canonical_addresses | sort
    fail_msg: >-
      {{ lvsmesh_name }} has joined as {{ node.roles | join(',') }} at {{ node.addresses | join(', ') }}, but the
      inventory has {{ lvsmesh_roles | join(',') }} at {{ lvsmesh_addresses | join(', ') }}. Correct the inventory, or
      let it join again: run `lvsctl node remove {{ lvsmesh_name }}` on another director and
      `systemctl stop lvs-agent && lvs-agent leave` on it, and repeat the play
    quiet: true
  when: lvsmesh_fleet_status.nodes | length > 0
