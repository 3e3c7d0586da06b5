FROM localhost:1/debian
COPY order.sh /www/cgi-bin/order
CMD ["httpd", "-f", "-h", "/www"]
