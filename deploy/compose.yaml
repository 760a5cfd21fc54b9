# A three-node cluster for trying Cartwheel:
#
#   docker compose -f deploy/compose.yaml up --build --wait
#
# Only the first start bootstraps a cluster. If the nodes stay unhealthy later, see `logs init`.
#
# The HTTP ports are published on loopback only. They require an access token, which is also the
# console's password. The nodes share one token file, so create it on any of them:
#
#   docker compose -f deploy/compose.yaml exec n1 \
#     cartwheel token create me --right admin --file /etc/cartwheel/tokens/tokens.toml
#
# Any container on the same network has full access through port 7400 (--insecure). For TLS, see
# docs/how-to/security.md.
name: cartwheel

x-node: &node
  image: cartwheel
  pull_policy: never
  restart: unless-stopped
  # The check covers this node only. For the cluster, run `cartwheel status`.
  healthcheck:
    test: [CMD, curl, --fail, --silent, --show-error, "http://127.0.0.1:7480/ready"]
    interval: 10s
    timeout: 5s
    start_period: 2m

services:
  n1:
    <<: *node
    # Only this service builds the image: concurrent builds of one tag can fail.
    build: { context: .., dockerfile: deploy/Containerfile }
    command: >-
      serve --data /var/lib/cartwheel/store --name n1 --advertise n1:7400
      --listen 0.0.0.0:7400 --http 0.0.0.0:7480 --insecure
      --tokens /etc/cartwheel/tokens/tokens.toml
      --seed n1:7400 --seed n2:7400 --seed n3:7400 --join
    ports: ["127.0.0.1:7480:7480"]
    volumes: ["n1:/var/lib/cartwheel", "tokens:/etc/cartwheel/tokens"]
  n2:
    <<: *node
    command: >-
      serve --data /var/lib/cartwheel/store --name n2 --advertise n2:7400
      --listen 0.0.0.0:7400 --http 0.0.0.0:7480 --insecure
      --tokens /etc/cartwheel/tokens/tokens.toml
      --seed n1:7400 --seed n2:7400 --seed n3:7400 --join
    ports: ["127.0.0.1:7481:7480"]
    volumes: ["n2:/var/lib/cartwheel", "tokens:/etc/cartwheel/tokens"]
  n3:
    <<: *node
    command: >-
      serve --data /var/lib/cartwheel/store --name n3 --advertise n3:7400
      --listen 0.0.0.0:7400 --http 0.0.0.0:7480 --insecure
      --tokens /etc/cartwheel/tokens/tokens.toml
      --seed n1:7400 --seed n2:7400 --seed n3:7400 --join
    ports: ["127.0.0.1:7482:7480"]
    volumes: ["n3:/var/lib/cartwheel", "tokens:/etc/cartwheel/tokens"]
  # Bootstraps the cluster, and remembers that in its own volume: nodes that have lost their data
  # look like new ones. It then idles, because `up --wait` fails if a container exits, even with
  # status 0.
  init:
    image: cartwheel
    pull_policy: never
    depends_on: [n1, n2, n3]
    restart: "no"
    # As process 1, `sleep` would ignore SIGTERM.
    init: true
    environment: { CARTWHEEL_NODE: "n1:7400,n2:7400,n3:7400" }
    volumes: ["init:/var/lib/cartwheel"]
    entrypoint: [sh, -ec]
    command:
      - |
        if [ ! -e /var/lib/cartwheel/bootstrapped ]; then
          cartwheel init n1:7400 --expect 3 --if-needed --timeout 2m
          touch /var/lib/cartwheel/bootstrapped
          sync /var/lib/cartwheel
        elif ! timeout 30 sh -c 'until cartwheel ring; do sleep 1; done' >/dev/null 2>&1; then
          echo "A cluster was bootstrapped before, but none answers. Check the nodes' volumes."
          echo "If their data is lost for good, create a new, empty cluster with:"
          echo "  docker compose -f deploy/compose.yaml exec n1 cartwheel init n1:7400 --expect 3"
        fi
        exec sleep infinity

volumes: { n1: {}, n2: {}, n3: {}, init: {}, tokens: {} }
