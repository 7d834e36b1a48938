# A secured cluster with three coordinators and three agents on one machine. See deploy/README.md for how to start it.
# The agents use the Docker daemon of the machine, which must be able to mount their files.
# Each agent therefore has its own volume, and shares /dev/shm with the machine.

x-coordinator: &coordinator
  image: ${TENON_IMAGE:-tenon}
  restart: unless-stopped
  stop_grace_period: 60s
  healthcheck:
    test: [CMD, /tenon, cluster, ready, --server, "https://127.0.0.1:7070", --ca, /data/tls/ca.crt]
    interval: 5s
    timeout: 5s
    retries: 12
    start_period: 30s

x-agent: &agent
  image: ${TENON_IMAGE:-tenon}
  restart: unless-stopped
  stop_grace_period: 90s
  depends_on: [c1, c2, c3]

services:
  c1:
    <<: *coordinator
    command: [coordinator, --name, c1, --data-dir, /data, --server, "https://c2:7070,https://c3:7070",
              --listen, "0.0.0.0:7070", --advertise, "https://c1:7070"]
    # tokens.sh sets TENON_BOOTSTRAP=false, so that c1 creates no second cluster if its volume is lost.
    environment:
      TENON_COORDINATOR_BOOTSTRAP: "${TENON_BOOTSTRAP:-true}"
      # Without a value, the variable is only passed on if it is set. An empty one would conflict with the first.
      TENON_COORDINATOR_JOIN:
    ports: ["127.0.0.1:7070:7070"]
    volumes: ["c1:/data"]
  c2:
    <<: *coordinator
    command: [coordinator, --name, c2, --data-dir, /data, --server, "https://c1:7070",
              --listen, "0.0.0.0:7070", --advertise, "https://c2:7070"]
    environment: {TENON_COORDINATOR_JOIN: "${TENON_JOIN_C2:-}"}
    volumes: ["c2:/data"]
    depends_on: [c1]
  c3:
    <<: *coordinator
    command: [coordinator, --name, c3, --data-dir, /data, --server, "https://c1:7070",
              --listen, "0.0.0.0:7070", --advertise, "https://c3:7070"]
    environment: {TENON_COORDINATOR_JOIN: "${TENON_JOIN_C3:-}"}
    volumes: ["c3:/data"]
    depends_on: [c1]

  a1:
    <<: *agent
    command: [agent, --name, a1, --data-dir, /data, --backend, docker,
              --server, "https://c1:7070,https://c2:7070,https://c3:7070"]
    environment: {TENON_AGENT_JOIN: "${TENON_JOIN_A1:-}"}
    volumes: ["a1:/data", "/dev/shm:/dev/shm", "/var/run/docker.sock:/var/run/docker.sock"]
  a2:
    <<: *agent
    command: [agent, --name, a2, --data-dir, /data, --backend, docker,
              --server, "https://c1:7070,https://c2:7070,https://c3:7070"]
    environment: {TENON_AGENT_JOIN: "${TENON_JOIN_A2:-}"}
    volumes: ["a2:/data", "/dev/shm:/dev/shm", "/var/run/docker.sock:/var/run/docker.sock"]
  a3:
    <<: *agent
    command: [agent, --name, a3, --data-dir, /data, --backend, docker,
              --server, "https://c1:7070,https://c2:7070,https://c3:7070"]
    environment: {TENON_AGENT_JOIN: "${TENON_JOIN_A3:-}"}
    volumes: ["a3:/data", "/dev/shm:/dev/shm", "/var/run/docker.sock:/var/run/docker.sock"]

volumes:
  c1:
  c2:
  c3:
  a1:
  a2:
  a3:
