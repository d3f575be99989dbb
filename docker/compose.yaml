# Three nodes and a client, with Docker alone:
#
#   docker compose -f docker/compose.yaml up --build --detach --wait
#   docker compose -f docker/compose.yaml exec client balsa put a b
name: balsa

x-node: &node
  image: balsa:0.7.0
  restart: unless-stopped
  # A stopping node transfers leadership, drains and writes its state.
  stop_grace_period: 60s
  # It writes only to its volume.
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # A closed cluster requires this anyway. Volumes from 0.5.0 or earlier hold an open one.
  environment:
    BALSA_TLS__PEERS: required
  depends_on:
    certs: { condition: service_completed_successfully }

services:
  # Creates a CA once, and at each `up` a certificate for all nodes, which lasts as long as the CA.
  certs:
    image: balsa-client:0.7.0
    # Builds the image for the client too.
    build:
      context: ..
      dockerfile: docker/Dockerfile
      target: client
      args: [BALSA_COMMIT]
    # The other containers get copies of all files but the CA's key. Nodes may be reading them.
    entrypoint:
      - /bin/sh
      - -ec
      - |
        balsa "$$@"
        cd /var/lib/balsa
        for file in *; do
          [ -f "$$file" ] && [ "$$file" != ca.key ] || continue
          cp -p "$$file" /etc/balsa-tls/.new
          mv -f /etc/balsa-tls/.new "/etc/balsa-tls/$$file"
        done
      - certs
    command: ["cert", "create", "/var/lib/balsa", "--config", "/etc/balsa/balsa.toml"]
    read_only: true
    network_mode: none
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    volumes:
      # In the image these directories belong to the container's user, so new volumes do too.
      - tls:/var/lib/balsa
      - node-tls:/etc/balsa-tls
      # The whole directory: a mount of balsa.toml would keep the file that an editor has replaced.
      # With `:ro`, an override could mount no file into it. Its files belong to another user.
      - .:/etc/balsa

  balsa-0:
    <<: *node
    # Builds the image for all three nodes.
    build:
      context: ..
      dockerfile: docker/Dockerfile
      target: server
      args: [BALSA_COMMIT]
    # The node's name.
    hostname: balsa-0
    # Only for programs on this host. The peer port is not published.
    ports: ["127.0.0.1:6000:6000", "127.0.0.1:6080:6080"]
    volumes:
      - data-0:/var/lib/balsa
      - node-tls:/etc/balsa-tls:ro
      - .:/etc/balsa
  balsa-1:
    <<: *node
    hostname: balsa-1
    ports: ["127.0.0.1:6100:6000", "127.0.0.1:6180:6080"]
    volumes:
      - data-1:/var/lib/balsa
      - node-tls:/etc/balsa-tls:ro
      - .:/etc/balsa
  balsa-2:
    <<: *node
    hostname: balsa-2
    ports: ["127.0.0.1:6200:6000", "127.0.0.1:6280:6080"]
    volumes:
      - data-2:/var/lib/balsa
      - node-tls:/etc/balsa-tls:ro
      - .:/etc/balsa

  client:
    image: balsa-client:0.7.0
    environment:
      BALSA_ENDPOINTS: balsa-0:6000,balsa-1:6000,balsa-2:6000
      # The nodes' certificate, which may call all modules and run operators' commands.
      BALSA_CREDENTIALS: /etc/balsa-tls
    volumes: ["node-tls:/etc/balsa-tls:ro"]
    # Repeats a failed check.
    restart: unless-stopped
    read_only: true
    # For /tmp/checked, backups and modules. runc before 1.2 ignores the mode, hence the owner.
    tmpfs: ["/tmp:mode=1777,uid=65532,gid=65532"]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    depends_on:
      balsa-0: { condition: service_healthy }
      balsa-1: { condition: service_healthy }
      balsa-2: { condition: service_healthy }

volumes:
  tls:
  node-tls:
  data-0:
  data-1:
  data-2:
