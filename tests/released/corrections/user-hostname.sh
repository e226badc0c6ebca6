add_user anna --role deploy --stack trial
share_service shop web
share_service trial db 'hostname: postgres'
cd ~/shop && shoal up --wait

cd ~/trial && shoal --context anna up --wait
result visibility_of postgres
