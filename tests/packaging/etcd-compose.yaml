# Services as users write them for etcd's image. Only the images are ours.
services:
  by-path:
    image: quorate:${VERSION}
    command: /usr/local/bin/etcd --name s1 --data-dir /etcd-data
    volumes: ["by-path:/etcd-data"]
    healthcheck:
      test: [CMD, /usr/local/bin/etcdctl, endpoint, health]
  by-name:
    image: quorate:${VERSION}
    command: [etcd, -advertise-client-urls=http://by-name:2379, -listen-client-urls, "http://0.0.0.0:2379"]
    environment: [ETCD_DATA_DIR=/var/lib/etcd, ETCDCTL_API=3]
    volumes: ["by-name:/var/lib/etcd"]
    healthcheck:
      test: [CMD, etcdctl, endpoint, health]
  # Relies on the user root and on the working directory.
  bind-mount:
    image: quorate:${VERSION}-etcd
    entrypoint: /usr/local/bin/etcd
    volumes: ["./bind-mount:/var/lib/etcd"]
    healthcheck:
      test: [CMD, etcdctl, endpoint, health]

volumes:
  by-path:
  by-name:
