ip address add 10.0.0.1/32 dev lo
quorate format --data-dir node --cluster 7 --node 1 --nodes 1=10.0.0.1:4000
quorate start --data-dir node --trust-network --tigerbeetle 127.0.0.1:3000 &
accounts 7 127.0.0.1:3000
