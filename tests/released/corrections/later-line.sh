# A URL follows a password that is defined on a later line.

project 'env_file: .env'
printf '%s\n' 'URL=db://app:revoked@db' PASSWORD=revoked >.env
shoal env import .env
printf '%s\n' 'URL=db://app:${PASSWORD}@db' PASSWORD=revoked >.env
shoal env import .env
shoal up --wait

shoal env set PASSWORD=new --apply
result shoal exec web sh -c 'echo $URL'
