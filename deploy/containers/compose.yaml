# Three members on one host, for development. Load the image first (install.md).
#   quorate cert secret > deploy/containers/secret    # once
#   sudo chgrp 65532 deploy/containers/secret         # the group of the containers
#   docker compose --file deploy/containers/compose.yaml up --wait
#   quorate ctl --endpoints 127.0.0.1:4001 put /hello world
#   docker compose --file deploy/containers/compose.yaml exec n1 quorate status
name: quorate

x-member: &member
  image: quorate:0.11.0
  pull_policy: never
  restart: unless-stopped
  mem_limit: 512m
  environment:
    ETCD_LISTEN_CLIENT_URLS: http://[::]:4001
    ETCD_LISTEN_PEER_URLS: http://[::]:7001
    ETCD_INITIAL_CLUSTER: n1=http://n1:7001,n2=http://n2:7001,n3=http://n3:7001
    ETCD_CLUSTER_SECRET_FILE: /run/secrets/cluster
  secrets: [cluster]
  healthcheck:
    test: [CMD, quorate, health]
    interval: 5s
    start_period: 1m

services:
  n1:
    <<: *member
    command: -name n1 -advertise-client-urls http://n1:4001 -initial-advertise-peer-urls http://n1:7001
    ports: ["127.0.0.1:4001:4001"]
    volumes: ["n1:/var/lib/quorate"]
  n2:
    <<: *member
    command: -name n2 -advertise-client-urls http://n2:4001 -initial-advertise-peer-urls http://n2:7001
    ports: ["127.0.0.1:4002:4001"]
    volumes: ["n2:/var/lib/quorate"]
  n3:
    <<: *member
    command: -name n3 -advertise-client-urls http://n3:4001 -initial-advertise-peer-urls http://n3:7001
    ports: ["127.0.0.1:4003:4001"]
    volumes: ["n3:/var/lib/quorate"]

secrets:
  cluster: {file: ./secret}

volumes:
  n1:
  n2:
  n3:
