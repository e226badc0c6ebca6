<?php
ob_start();
if (file_exists('/tmp/broken')) {
    http_response_code(500);
    exit;
}

echo file_get_contents('/app/release');
if (isset($_POST['work'])) {
    usleep(100000);
    exit;
}

$db = fsockopen('db', 6379, timeout: 5);
fwrite($db, isset($_POST['note']) ? "APPEND notes {$_POST['note']},\r\nQUIT\r\n" : "GET notes\r\nQUIT\r\n");
$response = stream_get_contents($db);
if (!$response || $response[0] == '-') {
    http_response_code(500);
}
echo $response;
