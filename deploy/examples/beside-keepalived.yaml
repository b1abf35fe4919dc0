# Runs next to a unicast keepalived pair that it will replace: run `lvsctl vip take web` when the fleet is ready.
fleet: { name: reference }

vips:
  - name: web
    addresses: [192.168.3.100]
    # More than keepalived reads from an advert, or what it has in virtual_ipaddress_excluded.
    excluded: [192.168.3.110, 192.168.3.111]
    interface: eth0
    preference: [lvs-1, lvs-2]
    # keepalived's garp_master_repeat 5 (twice, with its garp_master_delay), no garp_master_refresh, vrrp_garp_interval 0.01.
    garp: { repeat: 10, refresh: 0s, interval: 10ms }
    vrrp:
      vrid: 51
      version: 3
      advert_interval: 500ms
      priority: 1
      coexist: yield
      # To the other directors, and to the two keepalived machines.
      peers: unicast
      unicast_peers: [192.168.3.104, 192.168.3.105]
