# One pool for each kind of discovery source. A real server that leaves its source is drained, then removed.
fleet:
  name: example
vips:
  - name: web
    addresses: [192.168.3.100]
    interface: eth0
    vrrp:
      vrid: 51
pools:
  - name: shop                                          # healthy instances, from the Consul agent on the leader
    discovery:
      consul: { service: shop, tags: [live], token_file: /etc/lvsmesh/secrets/consul }
    check: { kind: tcp }                                # still works while Consul is down
  - name: api                                           # etcdctl put /lvsmesh/api/rs-1 '{"targets": ["192.168.3.3:81"], "weight": 3}'
    discovery:
      etcd: { prefix: /lvsmesh/api/, endpoints: ["https://etcd-1:2379", "https://etcd-2:2379"] }
    check: { kind: tcp }
  - name: shopfront                                     # pods that are ready
    discovery:
      kubernetes: { service: shopfront, port: http, url: "https://192.168.3.20:6443", token_file: /etc/lvsmesh/secrets/kubernetes, ca_file: /etc/lvsmesh/secrets/kubernetes-ca }
  - name: mail
    discovery:
      dns: { name: _smtp._tcp.example.org, record: srv }
    check: { kind: smtp }
  - name: news                                          # Prometheus' http_sd format
    discovery:
      http: { url: "https://inventory.example.org/news.json" }
    check: { kind: tcp }
  - name: files
    discovery:
      file: { path: /srv/lvsmesh/files.json }
      hold_back: 0s                                     # accept large removals at once
    check: { kind: tcp }
services:
  - { name: shop, vip: web, port: 80, pool: shop }
  - { name: api, vip: web, port: 81, pool: api }
  - { name: shopfront, vip: web, port: 8080, forwarding: nat, pool: shopfront }
  - { name: smtp, vip: web, port: 25, pool: mail }
  - { name: news, vip: web, port: 119, pool: news }
  - { name: files, vip: web, port: 445, pool: files }
