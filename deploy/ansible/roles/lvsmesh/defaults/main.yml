---
# Required: lvsmesh_fleet, the fleet's name, and lvsmesh_package, a .deb or .rpm on the control node.

# A template of the document to apply. If empty, the role does not change the document.
lvsmesh_document: ""
# Put that document's VIP groups on trial, except those with a `trial` key of their own. The role never ends a trial.
lvsmesh_trial: false
# Apply the document although `lvsctl apply` would ask, as for an outage or for more than 10 removed objects.
lvsmesh_allow_harmful_change: false
# Extra text for agent.toml, such as tracked items.
lvsmesh_config: ""
# Let a director join that tracks nothing, although other directors have tracked items.
lvsmesh_allow_untracked_director: false

lvsmesh_name: "{{ inventory_hostname_short | lower }}"
# Where other nodes reach this one: an IP address, or a DNS name of one of its addresses.
lvsmesh_address: "{{ ansible_host }}"
# Further IP addresses to register, such as its IPv6 address, so that the agent's reports also apply to them.
lvsmesh_extra_addresses: []
# All directors and real servers of the fleet, whether or not the play includes them.
lvsmesh_directors: "{{ groups['lvsmesh_directors'] }}"
lvsmesh_realservers: "{{ groups['lvsmesh_realservers'] | default([]) }}"

# Retries of `lvsctl node can-stop`, 2 s apart, before a rolling restart fails. Without a gateway, a restarted standby
# must first receive an advert, so they must outlast the longest advert interval.
lvsmesh_can_stop_retries: 60
# Restart a holder although mandatory tracking excludes every other director, as with a database primary. The VIPs are
# down for a few seconds. The fleet must have a quorum, and every node must be reachable.
lvsmesh_allow_primary_restart: false
# Restart without any check. Required for a fleet with one director.
lvsmesh_allow_outage: false

# Fail unless the VIPs and services are served after the play, and roll a changed document back in that case.
lvsmesh_verify: true
# Maximum attempts of the verification, 2 s apart.
lvsmesh_verify_retries: 30
# Time after which the fleet rolls back an unconfirmed change. It must exceed the duration of the verification.
lvsmesh_confirm_within: 5m
