---
# Required: lvsmesh_fleet, the fleet's name, and lvsmesh_package, a .deb or .rpm on the control node.

# A template of the document to apply. Empty: the role leaves the document alone.
lvsmesh_document: ""
# More text for agent.toml, such as tracked items.
lvsmesh_config: ""

lvsmesh_name: "{{ inventory_hostname_short | lower }}"
# The IP address at which other nodes reach this one.
lvsmesh_address: "{{ ansible_host }}"
# All directors and real servers of the fleet, whether or not the play includes them.
lvsmesh_directors: "{{ groups['lvsmesh_directors'] }}"
lvsmesh_realservers: "{{ groups['lvsmesh_realservers'] | default([]) }}"

# How often to ask `lvsctl node can-stop`, 2 s apart, before a rolling restart fails.
lvsmesh_can_stop_retries: 60
# Restart without asking, as a fleet with one director must.
lvsmesh_allow_outage: false
