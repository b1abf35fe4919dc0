# Runs one agent per machine under Docker. docs/guides/containers.md explains the options.
services:
  lvsmesh:
    image: localhost/lvsmesh
    container_name: lvsmesh
    restart: always
    stop_grace_period: 20s
    network_mode: host
    uts: host
    read_only: true
    cap_add: [NET_ADMIN, NET_RAW, BPF, SYS_NICE]
    security_opt: [systempaths=unconfined, apparmor=unconfined, label=disable, seccomp=unconfined]
    tmpfs: ["/run/lvsmesh:mode=0755"]
    volumes:
      - /etc/lvsmesh:/etc/lvsmesh:ro
      - /var/lib/lvsmesh:/var/lib/lvsmesh
    healthcheck:
      test: [CMD, curl, -fsS, "http://127.0.0.1:7402/healthz"]
