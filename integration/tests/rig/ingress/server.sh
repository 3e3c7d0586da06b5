#!/bin/sh
# A task that listens late, and has one answer that takes ten seconds.
mkdir -p /www/cgi-bin
echo 0 >/www/zero
cd /www/cgi-bin || exit
cat >count <<'END'
#!/bin/sh
n=$(head -c $CONTENT_LENGTH | wc -c); echo; echo $n
END
sed 's/; echo;/; sleep 10; echo;/' count >slow
chmod +x count slow
sleep 2
exec httpd -f -p 8000 -h /www
