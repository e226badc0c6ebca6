add_user ci --role deploy --stack infra
share_service shop web
share_service infra postgres
cd ~/shop && shoal up --wait
cd ~/infra && shoal up --wait

shoal --context ci up --wait
result visibility_of postgres
