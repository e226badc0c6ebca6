write_app 1
shoal build -q -t localhost:5000/app app
shoal push localhost:5000/app
shoal service create --detach --name app localhost:5000/app
image=$(shoal service inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Image}}' app)

# `script` gives the command a terminal, on which it answers no.
echo n | script -qc "shoal registry rm app@${image#*@}" /dev/null

read_image() { grep -q latest <<<"$(shoal registry tags app)" && echo kept || echo deleted; }
result read_image
