add_user anna --role deploy --stack trial
share_service shop web
cd ~/shop && shoal up --wait
for version in 1 2; do
    share_service trial postgres "environment: {VERSION: $version}"
    cd ~/trial && shoal --context anna up --wait
done

shoal rollback
result visibility_of postgres
