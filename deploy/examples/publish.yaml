# Publishes services in Consul, in DNS, and in etcd for CoreDNS. Each works on its own.
fleet:
  name: example
  publish:
    - consul: { tags: [vip], token_file: /etc/lvsmesh/secrets/consul }            # shop.service.consul, by the agent on the leader's own machine
    - dns: { zone: lb.example.org, server: 192.168.3.53, key_file: /etc/lvsmesh/secrets/dns }
      services: [shop]                                                          # shop.lb.example.org; without this line all services
      ttl: 60s
    - etcd: { prefix: /skydns/org/example/svc, endpoints: ["https://etcd-1:2379", "https://etcd-2:2379"] }
vips:
  - name: web
    addresses: [192.168.3.100]
    interface: eth0
    vrrp:
      vrid: 51
pools:
  - name: shop
    real_servers:
      - { address: 192.168.3.3, port: 80 }
      - { address: 192.168.3.4, port: 80 }
    check: { kind: http }
  - name: mail
    real_servers:
      - { address: 192.168.3.5, port: 25 }
    check: { kind: smtp }
services:
  - { name: shop, vip: web, port: 80, pool: shop }
  - { name: mail, vip: web, port: 25, pool: mail }
