add_user vera --role view
services "web: {$IDLE, post_start: [{command: 'true \${PASSWORD}', environment: {PASSWORD: '\${PASSWORD}'}}]}"
shoal env set PASSWORD=correct-horse
shoal up --wait

details=$(shoal --context vera inspect "$(shoal ps -q -f label=com.docker.compose.service=web)")
if grep -q correct-horse <<<"$details"; then result echo shown; else result echo masked; fi
