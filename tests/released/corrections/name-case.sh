add_user anna --role deploy --stack shop
share_service shop_eu db
share_service shop copy 'container_name: shop_EU_db'
share_service reports web
cd ~/shop_eu && shoal up --wait
cd ~/reports && shoal up --wait

cd ~/shop
allow_failure "another stack's name" shoal --context anna up --wait
result ownership_of shop_eu_db
