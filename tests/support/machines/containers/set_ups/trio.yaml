# Three members with peer TLS and a relative data directory. Containers, services and members have different names.
x-member: &member
  image: localhost/plain-etcd:1
  restart: unless-stopped
  working_dir: /var/lib/etcd
  command:
    - etcd
    - --data-dir=data
    - --listen-client-urls=http://0.0.0.0:2379
    - --listen-peer-urls=https://0.0.0.0:2380
    - --initial-cluster=m1=https://etcd1:2380,m2=https://etcd2:2380,m3=https://etcd3:2380
    - --initial-cluster-state=new
    - --peer-client-cert-auth
    - --peer-trusted-ca-file=/pki/ca.crt
    - --peer-cert-file=/pki/member.crt
    - --peer-key-file=/pki/member.key
services:
  etcd1:
    <<: *member
    environment:
      ETCD_NAME: m1
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: https://etcd1:2380
    volumes: [store1:/var/lib/etcd, ./pki:/pki:ro]
  etcd2:
    <<: *member
    environment:
      ETCD_NAME: m2
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: https://etcd2:2380
    volumes: [store2:/var/lib/etcd, ./pki:/pki:ro]
  etcd3:
    <<: *member
    environment:
      ETCD_NAME: m3
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: https://etcd3:2380
    volumes: [store3:/var/lib/etcd, ./pki:/pki:ro]
volumes:
  store1:
  store2:
  store3:
