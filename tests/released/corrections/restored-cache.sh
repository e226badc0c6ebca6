# A copy from before an uncommitted edit does not bring the sample secret back.

mkdir shop
cd shop
project 'environment: {PASSWORD: sample}'
cp -a . ../cache
sed -i s/sample/secret/ compose.yaml
shoal up --wait

cd ..
rm -rf shop
cp -a cache shop
cd shop
allow_failure 'Another checkout' shoal up --wait
result shoal exec web sh -c 'echo $PASSWORD'
