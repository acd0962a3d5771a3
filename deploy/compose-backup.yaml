# compose-backup.yaml
# Backs up an etcd in Docker every hour. Check the two values that are marked with EDIT.
name: etcd-backup

networks:
  default:
    external: true
    name: etcd_default  # EDIT: etcd's network, from `docker network ls`

services:
  backup:
    image: ${DCOS_ETCD_IMAGE:-localhost/dcos-etcd:0.9.0}
    # For alerts, add --ping-url URL, or --metrics-address :9479 for a Prometheus in the same network.
    command: backup --every 1h --keep-daily 14 --max-rate 50MiB
    environment:
      ETCDCTL_ENDPOINTS: http://etcd:2379  # EDIT: the client URLs in that network, with commas
      DCOS_ETCD_REPOSITORY: /backups/  # or a bucket, such as s3://backups/etcd/
      # For TLS, use https:// above, and remove the # before these three lines and before the volume /pki.
      # ETCDCTL_CACERT: /pki/ca.crt
      # ETCDCTL_CERT: /pki/client.crt
      # ETCDCTL_KEY: /pki/client.key
      # Compose takes these from your shell, or from the file .env.
      DCOS_ETCD_RECIPIENTS:  # the public key that encrypts the backups: age1...
      ETCDCTL_USER:
      ETCDCTL_PASSWORD:
      AWS_ACCESS_KEY_ID:
      AWS_SECRET_ACCESS_KEY:
      AWS_REGION:
      AWS_ENDPOINT_URL:
    volumes:
      - /var/backups/etcd-compose:/backups
      # - /etc/etcd/pki:/pki:ro
    # Docker creates the backups' directory for root. Delete the next two lines if user 65532 can write the backups, as
    # with a bucket, and read the TLS files.
    user: "0:0"
    cap_add: [CHOWN, DAC_OVERRIDE]
    cap_drop: [ALL]
    read_only: true
    tmpfs: [/tmp]
    restart: unless-stopped
    stop_grace_period: 90s
    healthcheck:
      test: [CMD, /usr/bin/python3, -I, -m, dcos_etcd, check, --max-age, 2h]
      interval: 1m
