# One member with a password, as user 1001 below a folder of root. Only its start script names the data directory.
services:
  etcd:
    image: localhost/bitnami/etcd:1
    restart: always
    environment:
      ETCD_ROOT_PASSWORD: ${PASSWORD}
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd:2379
    volumes: [store:/bitnami/etcd]
volumes:
  store:
