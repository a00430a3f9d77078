# Imports /share/image.tar under the names in /share/images; see .ci/kubernetes-tests.
root=/var/lib/docker/image
mkdir -p $root
tar -C $root -xf /share/image.tar
named() { grep -E "/($1):" /share/images; }
image $root '"Entrypoint":["/agnhost"],"Cmd":["pause"]' $(named 'agnhost|pause')
image $root '"Entrypoint":["/regression-issue-74839"]' $(named regression-issue-74839)
image $root '"Cmd":["sh"]' $(named 'busybox|jessie-dnsutils|distroless-iptables')
image $root '"Cmd":["httpd","-f","-h","/www"]' $(named 'nginx|httpd')
