add_user anna --role deploy --stack shop
share_service shop-eu db
share_service shop eu-db
share_service reports web
cd ~/shop-eu && shoal up --wait
cd ~/reports && shoal up --wait

# Both databases generate the name shop-eu-db-1.
cd ~/shop && shoal --context anna up --wait
result ownership_of shop-eu-db-1
