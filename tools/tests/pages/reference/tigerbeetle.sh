# Three nodes of ours stand in for TigerBeetle.
ip address add 10.0.0.1/16 dev lo
for n in 1 2 3; do
  quorate format --data-dir old-$n --cluster 0 --node $n --nodes 1=127.0.0.1:4001,2=127.0.0.1:4002,3=127.0.0.1:4003
  quorate start --data-dir old-$n --tigerbeetle 10.0.0.$n:3000 --tigerbeetle-anywhere &
done
quorate format --data-dir node --cluster 7 --node 1 --nodes 1=10.0.1.1:4000
quorate start --data-dir node --trust-network &
accounts 0 10.0.0.1:3000,10.0.0.2:3000,10.0.0.3:3000
quorate status --cluster 7 --addresses 10.0.1.1:4000
