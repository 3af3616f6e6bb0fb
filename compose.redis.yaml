# Adds the Redis protocol to compose.yaml. docs/operate/containers.md explains it.
#
#   docker compose -f compose.yaml -f compose.redis.yaml up --detach --build --wait
#   valkey-cli set greeting hello

x-node: &node
  environment:
    RINGFORT_LISTEN__REDIS: 0.0.0.0:6379
  networks:
    # For other containers, this name resolves to all running nodes.
    default: {aliases: [redis]}

services:
  node1:
    <<: *node
    ports: ["127.0.0.1:6379:6379"]

  node2:
    <<: *node
    ports: ["127.0.0.1:6380:6379"]

  node3:
    <<: *node
    ports: ["127.0.0.1:6381:6379"]
