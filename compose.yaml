# Three members for development: `docker compose up --wait`. Clients use localhost:2379, :22379 and :32379.
# The ports are published only to this host, because the members have neither TLS nor users.
name: quorate

x-member: &member
  image: quorate:0.5.0
  pull_policy: never
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  environment:
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_INITIAL_CLUSTER: kv1=http://kv1:2380,kv2=http://kv2:2380,kv3=http://kv3:2380
  healthcheck:
    test: [CMD, quoratectl, endpoint, health]
    interval: 5s
    timeout: 10s
    start_period: 30s

services:
  kv1:
    <<: *member
    build: . # for all three, unless the image exists
    command: --name=kv1 --advertise-client-urls=http://kv1:2379 --initial-advertise-peer-urls=http://kv1:2380
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["kv1:/var/lib/quorate"]
  kv2:
    <<: *member
    command: --name=kv2 --advertise-client-urls=http://kv2:2379 --initial-advertise-peer-urls=http://kv2:2380
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["kv2:/var/lib/quorate"]
  kv3:
    <<: *member
    command: --name=kv3 --advertise-client-urls=http://kv3:2379 --initial-advertise-peer-urls=http://kv3:2380
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["kv3:/var/lib/quorate"]

volumes:
  kv1:
  kv2:
  kv3:
