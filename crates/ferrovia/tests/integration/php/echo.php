<?php
// Says what arrives here, one fact a line.
if (isset($_GET['status'])) {
    http_response_code((int) $_GET['status']);
}
if (isset($_GET['to'])) {
    header('Location: ' . $_GET['to']);
}
if (isset($_GET['report'])) {
    error_log($_GET['report']);
}
if (isset($_GET['bytes'])) {
    $piece = str_repeat('x', 8192);
    for ($left = (int) $_GET['bytes']; $left > 0; $left -= 8192) {
        echo $left < 8192 ? substr($piece, 0, $left) : $piece;
    }
    exit;
}
header('Content-Type: text/plain');
if (isset($_GET['all'])) {
    ksort($_SERVER);
    foreach ($_SERVER as $name => $value) {
        if (is_string($value)) {
            echo "$name=$value\n";
        }
    }
    exit;
}
$body = fopen('php://input', 'r');
$hash = hash_init('crc32b');
$length = hash_update_stream($hash, $body);
echo $_SERVER['SCRIPT_NAME'], ' ', $_SERVER['PATH_INFO'] ?? '-', ' ', $_SERVER['REQUEST_METHOD'], ' ', $length;
